//! Request metrics, with the labels of upstream's `endpoints/metrics`.
//!
//! Series are never removed, so no label takes a value that a client can choose freely.

use std::time::Duration;

use metrics::Label;
use trireme_kinds::Registry;

use super::apply;
use crate::contract::{Request, RequestInfo};
use crate::input::options::media_type;

/// Records a response with this code.
pub(super) fn count(kinds: &Registry, request: &Request, code: u16, took: Duration) {
    let info = &request.info;
    let kind = kinds.by_resource(&info.group, &info.version, &info.resource);
    let has_subresource = kind.as_ref().is_some_and(|kind| kind.subresource(&info.subresource).is_some());
    let named = |name: &str, is_known: bool| if is_known { name.to_owned() } else { String::new() };
    let mut labels = vec![
        Label::new("component", if kind.is_some() { "apiserver" } else { "" }),
        Label::new("dry_run", request.param("dryRun").map_or("", |how| if how == "All" { "All" } else { "invalid" })),
        Label::new("group", named(&info.group, kind.is_some())),
        Label::new("version", named(&info.version, kind.is_some())),
        Label::new("resource", named(&info.resource, kind.is_some())),
        Label::new("subresource", named(&info.subresource, has_subresource)),
        Label::new("scope", scope(info)),
        Label::new("verb", verb(request)),
    ];
    metrics::histogram!("apiserver_request_duration_seconds", labels.clone()).record(took);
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
        "patch" if media_type(&request.content_type) == apply::FORM => "APPLY",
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
