//! Converts a definition's schema to the types that ownership, defaulting and OpenAPI use.

use trireme_machinery::schema::{
    Field, ListKind, Object, PatchStrategy, Presence, Schema, SchemaBuilder, Shape, Type, TypeId,
};

use crate::apiextensions::{Additional, Props};

/// The published name of the metadata type.
const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// Builds the types of a schema.
struct Builder {
    builder: SchemaBuilder,
    metadata: TypeId,
    string: TypeId,
    /// The type of arbitrary values.
    any: TypeId,
}

/// Returns all types for an object with this schema, the object's type and its metadata's type. `builtin` provides the
/// metadata types.
pub(super) fn types(props: &Props, name: &str, builtin: &Schema) -> (Schema, TypeId, TypeId) {
    let mut builder = SchemaBuilder::default();
    let metadata = match builtin.find(METADATA) {
        Some(ty) => builder.import(builtin, ty),
        None => builder.reserve("", ""),
    };
    let (string, any) = (builder.add(unnamed(Shape::String)), builder.add(unnamed(Shape::Free)));
    let mut builder = Builder { builder, metadata, string, any };
    let root = builder.resource(props, name);
    (builder.builder.build(), root, metadata)
}

fn unnamed(shape: Shape) -> Type {
    Type { name: "".into(), go: "".into(), shape, defaults: None }
}

// === impl Builder ===

impl Builder {
    fn add(&mut self, shape: Shape) -> TypeId {
        self.builder.add(unnamed(shape))
    }

    /// An object with metadata.
    fn resource(&mut self, props: &Props, name: &str) -> TypeId {
        let is_regular = |field: &Field| !matches!(&*field.name, "apiVersion" | "kind" | "metadata");
        let mut fields: Vec<Field> = [("apiVersion", self.string), ("kind", self.string), ("metadata", self.metadata)]
            .into_iter()
            .map(|(name, ty)| field(name, ty, &Props::default()))
            .collect();
        // Only an embedded object may lack metadata.
        if let Some(metadata) = fields.last_mut().filter(|_| !name.is_empty()) {
            metadata.presence = Presence::Always;
        }
        fields.extend(self.fields(props).into_iter().filter(is_regular));
        let object = self.object(props, fields);
        self.builder.add(Type { name: name.into(), ..unnamed(Shape::Object(object)) })
    }

    fn fields(&mut self, props: &Props) -> Vec<Field> {
        props.properties.iter().map(|(name, props)| field(name, self.ty(props), props)).collect()
    }

    fn object(&self, props: &Props, fields: Vec<Field>) -> Object {
        let mut object = Object::new(fields);
        object.atomic = is_atomic(props);
        object.rest = props.preserves_unknown_fields().then_some(self.any);
        object
    }

    fn ty(&mut self, props: &Props) -> TypeId {
        if props.embedded {
            return self.resource(props, "");
        }
        let shape = match props.ty.as_str() {
            _ if props.int_or_string => Shape::IntOrString,
            "boolean" => Shape::Bool,
            "integer" => Shape::Int64,
            "number" => Shape::Double,
            "string" => Shape::String,
            "array" => {
                let item = props.item().map_or(self.any, |item| self.ty(item));
                Shape::List { of: item, kind: list_kind(props) }
            }
            "object" => match &props.additional_properties {
                Some(Additional::Schema(values)) => Shape::Map { of: self.ty(values), atomic: is_atomic(props) },
                Some(Additional::Allowed(true)) if props.properties.is_empty() => {
                    Shape::Map { of: self.any, atomic: is_atomic(props) }
                }
                _ => {
                    let fields = self.fields(props);
                    Shape::Object(self.object(props, fields))
                }
            },
            _ => return self.any,
        };
        self.add(shape)
    }
}

fn is_atomic(props: &Props) -> bool {
    props.map_type.as_deref() == Some("atomic")
}

fn list_kind(props: &Props) -> ListKind {
    match props.list_type.as_deref() {
        Some("set") => ListKind::Set,
        Some("map") => ListKind::Map(props.list_map_keys.iter().map(|key| key.as_str().into()).collect()),
        _ => ListKind::Atomic,
    }
}

fn field(name: &str, ty: TypeId, props: &Props) -> Field {
    Field {
        name: name.into(),
        ty,
        required: false,
        presence: Presence::Given,
        default: props.default.clone().map(Box::new),
        enum_values: Vec::new(),
        atomic: None,
        patch_strategy: PatchStrategy::default(),
        patch_merge_key: None,
        proto_number: 0,
        embedded: "".into(),
        proto_embedded: Vec::new(),
    }
}
