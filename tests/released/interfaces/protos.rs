//! The wire format of every protocol, from the descriptors that the Rust code is generated from.

use anyhow::Context as _;
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use trireme_testkit::released;

fn files() -> anyhow::Result<Vec<FileDescriptorProto>> {
    let files = FileDescriptorSet::decode(trireme_proto::FILE_DESCRIPTOR_SET)?.file;
    Ok(files.into_iter().filter(|file| file.package() != "google.protobuf").collect())
}

fn describe(files: &[FileDescriptorProto]) -> Vec<String> {
    let mut lines = Vec::new();
    for file in files {
        describe_types(file.package(), &file.message_type, &file.enum_type, &mut lines);
        for service in &file.service {
            lines.extend(service.method.iter().map(|method| {
                let stream = |is_stream| if is_stream { "stream " } else { "" };
                let input = format!("{}{}", stream(method.client_streaming()), method.input_type());
                let output = format!("{}{}", stream(method.server_streaming()), method.output_type());
                format!("{}.{}/{}: {input} -> {output}", file.package(), service.name(), method.name())
            }));
        }
    }
    lines
}

/// One line for each message and enum, with its members as properties.
fn describe_types(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], lines: &mut Vec<String>) {
    for message in messages {
        let fields = message.field.iter().map(|field| {
            let label = if field.label() == Label::Repeated { "repeated " } else { "" };
            let scalar = field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase();
            let ty = if matches!(field.r#type(), Type::Message | Type::Enum) { field.type_name() } else { &scalar };
            let oneof = field.oneof_index.and_then(|index| message.oneof_decl.get(usize::try_from(index).ok()?));
            let oneof = oneof.map(|oneof| format!(" in {}", oneof.name())).unwrap_or_default();
            format!("{} {label}{ty} {}{oneof}", field.number(), field.name())
        });
        let name = format!("{scope}.{}", message.name());
        lines.push(format!("{name}: {}", Vec::from_iter(fields).join(", ")));
        describe_types(&name, &message.nested_type, &message.enum_type, lines);
    }
    for definition in enums {
        let values = definition.value.iter().map(|value| format!("{} {}", value.number(), value.name()));
        lines.push(format!("{scope}.{}: {}", definition.name(), Vec::from_iter(values).join(", ")));
    }
}

#[test]
fn released_protos_keep_their_wire_format() -> anyhow::Result<()> {
    released::check("protos", &describe(&files()?))
}

#[test]
fn every_change_of_the_wire_format_is_a_break() -> anyhow::Result<()> {
    let file = files()?.into_iter().find(|file| file.name() == "etcd/rpc.proto").context("no etcd protocol")?;
    let plants: [fn(&mut FileDescriptorProto); 7] = [
        |file| drop(file.message_type.remove(0)),
        |file| file.message_type[0].field[0].number = Some(99),
        |file| file.message_type[0].field[0].set_type(Type::Sfixed32),
        |file| file.message_type[0].field[0].set_label(Label::Repeated),
        |file| file.message_type.iter_mut().flat_map(|it| &mut it.enum_type).take(1).for_each(|it| it.value.clear()),
        |file| drop(file.service[0].method.remove(0)),
        |file| file.service[0].method[0].server_streaming = Some(true),
    ];
    let before = describe(std::slice::from_ref(&file));
    for (index, plant) in plants.into_iter().enumerate() {
        let mut changed = file.clone();
        plant(&mut changed);
        assert_eq!(crate::breaks(&before, &describe(&[changed])).len(), 1, "change {index}");
    }
    Ok(())
}
