//! Request metrics, with the labels of upstream's `endpoints/metrics`.
//!
//! Series are never removed, so no label takes a value that a client can choose freely.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Histogram, Label};
use parking_lot::Mutex;
use trireme_kinds::Registry;
use trireme_machinery::status::{Status, Termination};

use super::apply;
use super::native_histogram::{self, Buckets};
use crate::input::options::media_type;
use crate::types::{Request, RequestInfo};

const LABEL_NAMES: [&str; 7] = ["component", "group", "version", "resource", "subresource", "scope", "verb"];

/// The series that a response updates.
struct Series {
    total: Counter,
    duration: Histogram,
    native_duration: Arc<Mutex<Buckets>>,
    sli_duration: Histogram,
}

thread_local! {
    /// The series by their joined label values and code. This costs less than three lookups in the recorder.
    static SERIES: RefCell<HashMap<(String, &'static str, u16), Series>> = RefCell::default();
}

/// Records a response with this code. `waited` is the part of `elapsed` that the server is not responsible for.
pub(super) fn record(kinds: &Registry, request: &Request, code: u16, elapsed: Duration, waited: Duration) {
    let values = label_values(kinds, request);
    let dry_run = request.param("dryRun").map_or("", |value| if value == "All" { "All" } else { "invalid" });
    let register = || {
        let mut labels = labels(values);
        let sli_duration = metrics::histogram!("apiserver_request_sli_duration_seconds", labels.clone());
        labels.insert(1, Label::new("dry_run", dry_run));
        let duration = metrics::histogram!(native_histogram::NAME, labels.clone());
        let native_duration = native_histogram::series(&labels);
        labels.push(Label::new("code", code.to_string()));
        Series { total: metrics::counter!("apiserver_request_total", labels), duration, native_duration, sli_duration }
    };
    SERIES.with_borrow_mut(|all| {
        let series = all.entry((values.join(" "), dry_run, code)).or_insert_with(register);
        series.total.increment(1);
        series.duration.record(elapsed);
        series.native_duration.lock().record(elapsed.as_secs_f64());
        series.sli_duration.record(elapsed.saturating_sub(waited));
    });
}

/// Counts a request if the server ended it to protect itself: at a concurrency limit, or at its deadline.
pub(super) fn record_termination(kinds: &Registry, request: &Request, status: &Status) {
    if matches!(status.termination, Some(Termination::Overload | Termination::Deadline)) {
        let mut labels = labels(label_values(kinds, request));
        labels.push(Label::new("code", status.code.to_string()));
        metrics::counter!("apiserver_request_terminations_total", labels).increment(1);
    }
}

/// The values of [`LABEL_NAMES`].
fn label_values<'a>(kinds: &Registry, request: &'a Request) -> [&'a str; 7] {
    let info = &request.info;
    let Some(kind) = kinds.by_resource(&info.group, &info.version, &info.resource) else {
        return ["", "", "", "", "", scope(info), verb(request)];
    };
    let subresource = if kind.subresource(&info.subresource).is_some() { info.subresource.as_str() } else { "" };
    ["apiserver", &info.group, &info.version, &info.resource, subresource, scope(info), verb(request)]
}

fn labels(values: [&str; 7]) -> Vec<Label> {
    LABEL_NAMES.into_iter().zip(values).map(|(name, value)| Label::new(name, value.to_owned())).collect()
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
