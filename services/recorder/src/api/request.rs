//! Parses a request's path and query.

use std::fmt::Display;
use std::str::FromStr;

use http::Method;
use http::request::Parts;
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use trireme_aggregation::{Path, method_not_allowed, query_param};
use trireme_machinery::status::Status;

use super::API_GROUP;
use crate::db::{AuditFilter, ChangeFilter, TimelineFilter};
use trireme_history::{AUDIT_LOG, AUDIT_LOGS, HISTORIES, OTLP_PATH, TIMELINE, TIMELINES, TRACES};

const DEFAULT_LIMIT: usize = 50;
/// Larger limits are reduced to these.
const MAX_CHANGES: usize = 200;
const MAX_AUDIT_RECORDS: usize = 10_000;

#[derive(Debug)]
pub(super) enum Route {
    Discovery(Value),
    History(HistoryQuery),
    AuditLog(AuditFilter),
    Timeline(TimelineQuery),
    TimelineWatch,
    Trace(String),
    /// An OTLP export.
    Spans,
}

#[derive(Debug)]
pub(super) struct HistoryQuery {
    /// As in `deployments.apps`.
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
    /// `filter.until` holds the `at` parameter.
    pub(super) filter: ChangeFilter,
}

#[derive(Debug)]
pub(super) struct TimelineQuery {
    pub(super) filter: TimelineFilter,
    /// Bounds of `seq`, both exclusive.
    pub(super) after: i64,
    pub(super) before: Option<i64>,
    pub(super) limit: usize,
}

impl Route {
    pub(super) fn parse(request: &Parts) -> Result<Self, Status> {
        if request.method == Method::POST && request.uri.path() == OTLP_PATH {
            return Ok(Self::Spans);
        }
        if request.method != Method::GET {
            return Err(method_not_allowed());
        }
        let segments = match API_GROUP.parse(request.uri.path())? {
            Path::Discovery(document) => return Ok(Self::Discovery(document)),
            Path::Resource { segments, .. } => segments,
        };
        let (namespace, rest) = match segments.as_slice() {
            ["namespaces", namespace, rest @ ..] => (Some(decode(namespace)), rest),
            rest => (None, rest),
        };
        match *rest {
            [HISTORIES, name] => {
                history_query(request, namespace.unwrap_or_default(), &decode(name)).map(Self::History)
            }
            [AUDIT_LOGS, AUDIT_LOG] => audit_filter(request, namespace).map(Self::AuditLog),
            [TIMELINES, TIMELINE] => Ok(Self::Timeline(TimelineQuery {
                filter: TimelineFilter { namespace, users_only: parse_param(request, "usersOnly")?.unwrap_or(false) },
                after: parse_param(request, "after")?.unwrap_or(0),
                before: parse_param(request, "continue")?,
                limit: limit(request, MAX_CHANGES)?,
            })),
            [TIMELINES] if matches!(query_param(request, "watch").as_deref(), Some("1" | "true")) => {
                Ok(Self::TimelineWatch)
            }
            [TRACES, id] if namespace.is_none() => match hex::decode(id) {
                Ok(bytes) if bytes.len() == 16 => Ok(Self::Trace(hex::encode(bytes))),
                _ => Err(Status::bad_request("a trace ID has 32 hexadecimal digits")),
            },
            [HISTORIES | AUDIT_LOGS | TIMELINES | TRACES] => Err(method_not_allowed()),
            _ => Err(Status::unknown_resource()),
        }
    }
}

fn history_query(request: &Parts, namespace: String, name: &str) -> Result<HistoryQuery, Status> {
    let parts = name.split_once(':').filter(|(resource, name)| !resource.is_empty() && !name.is_empty());
    let (resource, name) = parts.ok_or_else(|| {
        Status::bad_request(format!("invalid name {name:?}: expected RESOURCE:NAME, as in deployments.apps:web"))
    })?;
    let filter = match parse_param::<Timestamp>(request, "at")? {
        Some(at) => ChangeFilter { limit: 1, until: Some(at), ..ChangeFilter::default() },
        None => ChangeFilter {
            limit: limit(request, MAX_CHANGES)?,
            before_seq: parse_param(request, "continue")?,
            skip_status: parse_param(request, "skipStatus")?.unwrap_or(false),
            since: None,
            until: None,
        },
    };
    Ok(HistoryQuery { resource: resource.to_owned(), namespace, name: name.to_owned(), filter })
}

fn audit_filter(request: &Parts, namespace: Option<String>) -> Result<AuditFilter, Status> {
    Ok(AuditFilter {
        user: parse_param(request, "user")?,
        verb: parse_param(request, "verb")?,
        resource: parse_param(request, "resource")?,
        namespace,
        name: parse_param(request, "name")?,
        subresource: parse_param(request, "subresource")?,
        since: parse_param(request, "since")?,
        until: parse_param(request, "until")?,
        limit: limit(request, MAX_AUDIT_RECORDS)?,
    })
}

/// As in Kubernetes, 0 means that the client sets no limit.
fn limit(request: &Parts, max: usize) -> Result<usize, Status> {
    Ok(match parse_param(request, "limit")?.unwrap_or(DEFAULT_LIMIT) {
        0 => max,
        limit => limit.min(max),
    })
}

fn parse_param<T: FromStr<Err: Display>>(request: &Parts, name: &str) -> Result<Option<T>, Status> {
    let Some(text) = query_param(request, name).filter(|text| !text.is_empty()) else { return Ok(None) };
    text.parse().map(Some).map_err(|error| Status::bad_request(format!("invalid {name} {text:?}: {error}")))
}

fn decode(segment: &str) -> String {
    percent_decode_str(segment).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(path: &str) -> Result<Route, Status> {
        let request = http::Request::get(format!("/apis/history.trireme.dev/v1{path}"));
        Route::parse(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn an_objects_name_may_contain_colons() {
        let path = "/histories/clusterroles.rbac.authorization.k8s.io%3Asystem:node?limit=999";
        let Ok(Route::History(query)) = route(path) else { panic!("expected a history query") };
        assert_eq!(
            (query.resource.as_str(), query.name.as_str()),
            ("clusterroles.rbac.authorization.k8s.io", "system:node")
        );
        assert_eq!(query.filter.limit, MAX_CHANGES);
    }

    #[test]
    fn invalid_requests_get_the_matching_status() {
        for (path, code) in [
            ("/histories", 405),
            ("/histories/web", 400),
            ("/histories/pods:", 400),
            ("/histories/pods:web?at=noon", 400),
            ("/histories/pods:web/status", 404),
            ("/auditlogs/other", 404),
            ("/traces", 405),
            ("/traces/4bf9", 400),
            ("/namespaces/shop/auditlogs/apiserver?limit=-1", 400),
        ] {
            assert_eq!(route(path).unwrap_err().code, code, "{path}");
        }
    }
}
