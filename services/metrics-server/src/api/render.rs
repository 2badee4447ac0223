//! Renders usage as NodeMetrics, PodMetrics, their lists, or a Table.

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::quantity::{self, Quantity};
use trireme_machinery::status::Status;
use trireme_machinery::{duration, time};

use super::request::{Format, IncludeObject, Query, Resource};
use crate::GROUP;
use crate::history::Usage;
use crate::objects::Metadata;

/// The usage of one node or Pod.
pub(super) struct Metrics<'a> {
    object: &'a Metadata,
    total: Usage,
    containers: Vec<(&'a str, Usage)>,
}

impl<'a> Metrics<'a> {
    pub(super) fn node(object: &'a Metadata, total: Usage) -> Self {
        Self { object, total, containers: Vec::new() }
    }

    /// A Pod has the timestamp and window of the container that was measured first.
    pub(super) fn pod(object: &'a Metadata, containers: Vec<(&'a str, Usage)>) -> Option<Self> {
        let usages = || containers.iter().map(|(_, usage)| *usage);
        let total = Usage {
            nanocores: usages().map(|usage| usage.nanocores).fold(0, u64::saturating_add),
            memory_bytes: usages().map(|usage| usage.memory_bytes).fold(0, u64::saturating_add),
            ..usages().min_by_key(|usage| usage.time)?
        };
        Some(Self { object, total, containers })
    }

    fn metadata(&self, now: Timestamp) -> Value {
        let Metadata { name, namespace, labels, .. } = self.object;
        let mut metadata = json!({"name": name, "creationTimestamp": time::format(now)});
        if !namespace.is_empty() {
            metadata["namespace"] = json!(namespace);
        }
        if let Some(labels) = labels {
            metadata["labels"] = json!(labels);
        }
        metadata
    }

    fn window(&self) -> String {
        duration::format(i64::try_from(self.total.window.as_nanos()).unwrap_or(i64::MAX))
    }

    /// The object as an item of a list, which has no kind.
    fn item(&self, resource: Resource, now: Timestamp) -> Value {
        let mut item = json!({"timestamp": time::format(self.total.time), "window": self.window()});
        item["metadata"] = self.metadata(now);
        let usage = |usage: &Usage| json!({"cpu": cpu(usage), "memory": memory(usage)});
        match resource {
            Resource::Nodes => item["usage"] = usage(&self.total),
            Resource::Pods => {
                let containers = self
                    .containers
                    .iter()
                    .map(|(name, container_usage)| json!({"name": name, "usage": usage(container_usage)}));
                item["containers"] = containers.collect();
            }
        }
        item
    }

    fn object(&self, query: &Query, now: Timestamp) -> Value {
        let mut object = self.item(query.resource, now);
        object["apiVersion"] = json!(api_version(query));
        object["kind"] = json!(query.resource.kind());
        object
    }

    fn row(&self, query: &Query, include: IncludeObject, now: Timestamp) -> Value {
        let object = match include {
            IncludeObject::None => Value::Null,
            IncludeObject::Metadata => {
                json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": self.metadata(now)})
            }
            IncludeObject::Object => self.object(query, now),
        };
        json!({"cells": [self.object.name, cpu(&self.total), memory(&self.total), self.window()], "object": object})
    }
}

/// The response to `query`, which selected `items`.
pub(super) fn response(query: &Query, items: &[Metrics<'_>], now: Timestamp) -> Result<Value, Status> {
    match (&query.name, items.first(), query.format) {
        (Some(name), None, _) => Err(not_found(query, name)),
        (_, _, Format::Table(include)) => Ok(table(items.iter().map(|item| item.row(query, include, now)).collect())),
        (Some(_), Some(item), Format::Object) => Ok(item.object(query, now)),
        (None, _, Format::Object) => {
            let kind = format!("{}List", query.resource.kind());
            let mut list = json!({"apiVersion": api_version(query), "kind": kind, "metadata": {}});
            list["items"] = items.iter().map(|item| item.item(query.resource, now)).collect();
            Ok(list)
        }
    }
}

fn table(rows: Value) -> Value {
    let column = |name: &str, format: &str, description: &str| json!({"name": name, "type": "string", "format": format, "description": description, "priority": 0});
    let columns = [
        column("Name", "name", "Name of the resource"),
        column("cpu", "quantity", ""),
        column("memory", "quantity", ""),
        column("Window", "duration", ""),
    ];
    let mut table =
        json!({"apiVersion": "meta.k8s.io/v1", "kind": "Table", "metadata": {}, "columnDefinitions": columns});
    table["rows"] = rows;
    table
}

fn not_found(query: &Query, name: &str) -> Status {
    match query.resource {
        Resource::Nodes => Status::not_found(&GroupResource::new(GROUP, "nodemetrics"), name),
        Resource::Pods => {
            Status::not_found(&GroupResource::new(GROUP, "podmetrics"), &format!("{}/{name}", query.namespace))
        }
    }
}

fn api_version(query: &Query) -> String {
    format!("{GROUP}/{}", query.version)
}

/// The canonical form of a quantity uses the largest suffix that loses no precision.
fn cpu(usage: &Usage) -> String {
    let units = [(1_000_000_000, ""), (1_000_000, "m"), (1000, "u")];
    let (unit, suffix) = units.into_iter().find(|(unit, _)| usage.nanocores.is_multiple_of(*unit)).unwrap_or((1, "n"));
    format!("{}{suffix}", usage.nanocores / unit)
}

fn memory(usage: &Usage) -> String {
    Quantity::from_value(i64::try_from(usage.memory_bytes).unwrap_or(i64::MAX), quantity::Format::BinarySi).to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::api::request::tests::query;

    fn usage(second: i64, nanocores: u64, memory_bytes: u64) -> Usage {
        let window = Duration::from_millis(15_000 + second.unsigned_abs());
        Usage { time: Timestamp::from_second(second).unwrap(), window, nanocores, memory_bytes }
    }

    fn render_pod(path: &str, accept: &str) -> Value {
        let pod =
            serde_json::from_value(json!({"name": "web", "namespace": "shop", "labels": {"app": "web"}})).unwrap();
        let containers = vec![("app", usage(21, 1_234_567, 3 << 20)), ("proxy", usage(20, 250_000_000, 4096))];
        response(&query(path, accept), &[Metrics::pod(&pod, containers).unwrap()], Timestamp::UNIX_EPOCH).unwrap()
    }

    #[test]
    fn a_pod_lists_its_containers() {
        let expected = json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "PodMetrics",
            "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}, "creationTimestamp": "1970-01-01T00:00:00Z"},
            "timestamp": "1970-01-01T00:00:20Z",
            "window": "15.02s",
            "containers": [
                {"name": "app", "usage": {"cpu": "1234567n", "memory": "3Mi"}},
                {"name": "proxy", "usage": {"cpu": "250m", "memory": "4Ki"}},
            ],
        });
        assert_eq!(render_pod("/v1beta1/namespaces/shop/pods/web", ""), expected);
        let list = render_pod("/v1/pods", "");
        assert_eq!((&list["apiVersion"], &list["kind"]), (&json!("metrics.k8s.io/v1"), &json!("PodMetricsList")));
        assert_eq!(list["items"][0]["containers"], expected["containers"]);
    }

    #[test]
    fn a_table_sums_the_containers() {
        let table = render_pod("/v1/pods", "application/json;as=Table;v=v1;g=meta.k8s.io");
        assert_eq!(table["rows"][0]["cells"], json!(["web", "251234567n", "3076Ki", "15.02s"]));
        assert_eq!(table["rows"][0]["object"]["metadata"]["namespace"], "shop");
    }

    #[test]
    fn without_metrics_a_get_fails_and_a_list_is_empty() {
        let respond = |path| response(&query(path, ""), &[], Timestamp::UNIX_EPOCH);
        let status = respond("/v1/namespaces/shop/pods/web").unwrap_err();
        assert_eq!(status.message, "podmetrics.metrics.k8s.io \"shop/web\" not found");
        assert_eq!(respond("/v1/nodes").unwrap()["items"], json!([]));
    }
}
