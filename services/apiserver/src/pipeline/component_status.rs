//! ComponentStatus, for `kubectl get componentstatuses`.
//!
//! kube-apiserver probes the scheduler and the controller manager on its own host. In Trireme they can run anywhere, so
//! their health is read from their Leases.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;
use trireme_machinery::{fields, labels, meta, time, tree};

use super::engine::{Engine, Target};
use super::{ApiResponse, ListResponse, ObjectBody, ObjectResponse};
use crate::input::options::ListOptions;
use crate::storage::codec::Codec;
use crate::storage::compactor;
use crate::types::{Context, Request};

/// The label that names the group of a Trireme worker's Lease. Kubernetes' components have one Lease, named after them.
const GROUP_LABEL: &str = "trireme.dev/claims";
/// Each elected component, and the prefixes of its Leases' names or groups in kube-system.
const ELECTED_COMPONENTS: [(&str, [&str; 2]); 2] = [
    ("controller-manager", ["kube-controller-manager", "trireme-controllers"]),
    ("scheduler", ["kube-scheduler", "trireme-scheduler"]),
];

pub(super) fn is_component_status(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.kind == "ComponentStatus"
}

impl Engine {
    /// Serves a get or a list.
    pub(super) async fn component_statuses(
        &self,
        context: &Context,
        target: &Target,
        request: &Request,
    ) -> Result<ApiResponse, Status> {
        let (kind, mut statuses) = (target.kind.clone(), self.check_components(context).await?.into_iter());
        if request.info.verb == "get" {
            let status = statuses.find(|status| meta::name(status) == target.name).ok_or_else(|| target.not_found())?;
            return Ok(ApiResponse::Object(ObjectResponse {
                code: 200,
                kind: Some(kind),
                object: ObjectBody::Value(status),
            }));
        }
        let options = ListOptions::read(request)?;
        let bad_request = |error: trireme_machinery::Error| Status::bad_request(error.to_string());
        let labels = labels::Selector::parse(&options.label_selector).map_err(bad_request)?;
        let fields = fields::Selector::parse(&options.field_selector).map_err(bad_request)?;
        // A ComponentStatus has no labels, and no field but its name.
        let is_selected = |name: &str| labels.matches(&Map::new()) && fields.matches(&[("metadata.name", name)]);
        let (codec, revision) = (Codec::new(kind.clone()), self.cache.head().revision);
        let items = statuses
            .filter(|status| is_selected(meta::name(status)))
            .map(|status| Arc::new(codec.build(meta::name(&status), &status, revision, None)))
            .collect();
        let list = ListResponse { kind, items, revision, continue_token: String::new(), remaining: None, shards: None };
        Ok(ApiResponse::List(Box::new(list)))
    }

    async fn check_components(&self, context: &Context) -> Result<Vec<Value>, Status> {
        let (store, annotations) =
            tokio::join!(self.client.get(compactor::KEY, context.deadline), self.store_annotations());
        let mut store = status("etcd-0", store.map(drop).map_err(|error| error.to_string()));
        store["metadata"]["annotations"] = annotations;

        let kind = Registry::builtin().by_resource("coordination.k8s.io", "v1", "leases");
        let kind = kind.ok_or_else(Status::unknown_resource)?;
        let target = Target { kind, namespace: "kube-system".to_owned(), name: String::new() };
        // Read from the cache, which works even if the store is unavailable.
        let from_cache = ListOptions { revision: Some(0), ..ListOptions::default() };
        let leases = self.list_objects(context, &target, &from_cache).await?.items;
        let leases: Vec<Value> = leases.iter().map(|lease| lease.value()).collect();
        // Leases have the real time, even if the test clock is ahead.
        let now = context.now.min(Timestamp::now());
        let elected = ELECTED_COMPONENTS.map(|(name, prefixes)| status(name, check_leases(&leases, &prefixes, now)));
        Ok(elected.into_iter().chain([store]).collect())
    }
}

fn check_leases(leases: &[Value], prefixes: &[&str], now: Timestamp) -> Result<(), String> {
    let is_held = |lease: &Value| {
        let renewed = time::parse(tree::text(lease, &["spec", "renewTime"]));
        let duration = tree::integer(lease, &["spec", "leaseDurationSeconds"]).unwrap_or_default();
        !tree::text(lease, &["spec", "holderIdentity"]).is_empty()
            && renewed.is_ok_and(|renewed| now.duration_since(renewed).as_secs() <= duration)
    };
    let mut matching = leases.iter().filter(|lease| {
        let group = tree::text(lease, &["metadata", "labels", GROUP_LABEL]);
        prefixes.iter().any(|prefix| group.starts_with(prefix) || meta::name(lease).starts_with(prefix))
    });
    if matching.any(is_held) { Ok(()) } else { Err("no instance has renewed its Lease in kube-system".to_owned()) }
}

fn status(name: &str, health: Result<(), String>) -> Value {
    let condition = match health {
        Ok(()) => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Err(error) => json!({"type": "Healthy", "status": "False", "error": error}),
    };
    json!({"apiVersion": "v1", "kind": "ComponentStatus", "metadata": {"name": name}, "conditions": [condition]})
}
