//! Admission of `CONNECT` requests to Pods, nodes and Services.

use std::num::IntErrorKind;

use serde_json::{Map, Value, json};
use trireme_kinds::connect;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;

use super::Subresources;
use crate::admission::{self, Operation};
use crate::input::options::bool_param;
use crate::types::{Context, Request, RequestInfo};

impl Subresources {
    /// Runs admission for a stream. Plugins see its options as an object, and the result is the admitted options.
    pub(super) async fn admit_stream(&self, context: &Context, request: &Request) -> Result<Value, Status> {
        let info = &context.info;
        let kinds = self.inner.cache.kinds();
        let kind =
            kinds.by_resource(&info.group, &info.version, &info.resource).ok_or_else(Status::unknown_resource)?;
        let mut options = connect_options(&kind.gvk_at(&info.subresource), request)?;
        let mut attributes = admission::Attributes {
            context,
            kind: &kind,
            operation: Operation::Connect,
            subresource: &info.subresource,
            namespace: if kind.namespaced { &info.namespace } else { "" },
            name: &info.name,
            object: Some(&mut options),
            old: None,
            options: &Value::Null,
            dry_run: false,
            reinvocation: admission::Reinvocation::default(),
            versions: admission::Versions::default(),
        };
        self.inner.chain.mutate(&mut attributes).await?;
        self.inner.chain.validate(&attributes).await?;
        Ok(options)
    }
}

/// Builds `PodExecOptions` and similar types from the path and query. Each type takes only the fields it has.
fn connect_options(gvk: &GroupVersionKind, request: &Request) -> Result<Value, Status> {
    let kind = connect::options(gvk).ok_or_else(Status::unknown_resource)?;
    let mut options = Map::new();
    for name in ["stdin", "stdout", "stderr", "tty"] {
        options.insert(name.to_owned(), json!(bool_param(request, name).unwrap_or(false)));
    }
    let command: Vec<&str> = request.params("command").collect();
    options.insert("command".to_owned(), json!((!command.is_empty()).then_some(command)));
    options.insert("container".to_owned(), json!(request.param("container")));
    options.insert("path".to_owned(), json!(subpath(&request.info)));
    if gvk.kind == "PodPortForwardOptions" {
        options.insert("ports".to_owned(), json!(ports(request)?));
    }
    let decoded = kind.decode(Value::Object(options), Strictness::Ignore);
    decoded.map(|(options, _)| options).map_err(|error| kind.cannot_be_handled(&error))
}

fn ports(request: &Request) -> Result<Vec<u16>, Status> {
    let parse_port = |port: &str| {
        port.parse::<u16>().map_err(|error| {
            let reason = match error.kind() {
                IntErrorKind::PosOverflow => "value out of range",
                _ => "invalid syntax",
            };
            let port = quote(port);
            Status::bad_request(format!("cannot convert to []int32: strconv.ParseUint: parsing {port}: {reason}"))
        })
    };
    request.params("ports").flat_map(|list| list.split(',')).map(parse_port).collect()
}

/// The part of the path after the subresource; empty if there is none, not even a slash.
pub(super) fn subpath(info: &RequestInfo) -> String {
    let mut path = String::new();
    for part in info.parts.get(3..).unwrap_or_default() {
        path.push('/');
        path.push_str(part);
    }
    if info.path.ends_with('/') && !path.ends_with('/') {
        path.push('/');
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds the options of this kind from a query.
    fn options_of(kind: &str, query: &[(&str, &str)]) -> Result<Value, String> {
        let query = query.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let request = Request { query, ..Request::default() };
        connect_options(&GroupVersionKind::new("", "v1", kind), &request).map_err(|status| status.message)
    }

    #[test]
    fn admission_sees_stream_options_as_an_object() {
        let query = [("command", "ls"), ("command", "-l"), ("stdin", "false"), ("stdout", "true"), ("container", "c")];
        let expected = json!({"apiVersion": "v1", "kind": "PodExecOptions", "command": ["ls", "-l"], "stdout": true, "container": "c"});
        assert_eq!(options_of("PodExecOptions", &query).unwrap(), expected);
        let expected = json!({"apiVersion": "v1", "kind": "PodAttachOptions", "stdout": true, "container": "c"});
        assert_eq!(options_of("PodAttachOptions", &query).unwrap(), expected, "attach takes no command");
    }

    /// Parsed like upstream's `Convert_Slice_string_To_Slice_int32`.
    #[test]
    fn ports_are_numbers() {
        let ports = |list: &str| options_of("PodPortForwardOptions", &[("ports", list), ("ports", "82")]);
        assert_eq!(ports("80,81").unwrap()["ports"], json!([80, 81, 82]));
        let reason = "cannot convert to []int32: strconv.ParseUint: parsing";
        assert_eq!(ports("80,x").unwrap_err(), format!("{reason} \"x\": invalid syntax"));
        assert_eq!(ports("65536").unwrap_err(), format!("{reason} \"65536\": value out of range"));
    }
}
