//! Request metrics, with the labels of upstream's `endpoints/metrics`.
//!
//! Series are never removed, so no label takes a value that a client can choose freely.

use std::time::Duration;

use metrics::Label;
use trireme_kinds::Registry;

use super::apply;
use crate::input::options::media_type;
use crate::types::{Request, RequestInfo};

/// Records a response with this code.
pub(super) fn record(kinds: &Registry, request: &Request, code: u16, elapsed: Duration) {
    let info = &request.info;
    let kind = kinds.by_resource(&info.group, &info.version, &info.resource);
    let has_subresource = kind.as_ref().is_some_and(|kind| kind.subresource(&info.subresource).is_some());
    let label = |name: &str, is_known: bool| if is_known { name.to_owned() } else { String::new() };
    let mut labels = vec![
        Label::new("component", if kind.is_some() { "apiserver" } else { "" }),
        Label::new(
            "dry_run",
            request.param("dryRun").map_or("", |value| if value == "All" { "All" } else { "invalid" }),
        ),
        Label::new("group", label(&info.group, kind.is_some())),
        Label::new("version", label(&info.version, kind.is_some())),
        Label::new("resource", label(&info.resource, kind.is_some())),
        Label::new("subresource", label(&info.subresource, has_subresource)),
        Label::new("scope", scope(info)),
        Label::new("verb", verb(request)),
    ];
    metrics::histogram!("apiserver_request_duration_seconds", labels.clone()).record(elapsed);
    labels.push(Label::new("code", code.to_string()));
    metrics::counter!("apiserver_request_total", labels).increment(1);
}

fn verb(request: &Request) -> &'static str {
    match &*request.info.verb {
        _ if matches!(&*request.info.subresource, "log" | "exec" | "attach" | "portforward" | "proxy") => "CONNECT",
        "get" | "head" => "GET",
        "list" => "LIST",
        "watch" => "WATCH",
        "create" | "post" => "POST",
        "update" | "put" => "PUT",
        "patch" if media_type(&request.content_type) == apply::APPLY_MEDIA_TYPE => "APPLY",
        "patch" => "PATCH",
        "delete" | "deletecollection" => "DELETE",
        _ => "other",
    }
}

fn scope(info: &RequestInfo) -> &'static str {
    if !info.is_resource {
        ""
    } else if !info.name.is_empty() || info.verb == "create" {
        "resource"
    } else if info.namespace.is_empty() {
        "cluster"
    } else {
        "namespace"
    }
}
