//! The objects and the faults of a fork at one time.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_diagnosis::Finding;
use trireme_inspect::{
    access::{Api, Resources},
    gather,
};
use trireme_machinery::{meta, tree};

use crate::{dev::objects, mcp::tools::LAST_APPLIED};

#[derive(Default)]
pub(super) struct Snapshot {
    /// By UID, without Events and Leases.
    pub(super) objects: BTreeMap<String, Value>,
    pub(super) faults: Vec<Finding>,
    pub(super) resources: Resources,
}

/// The objects that differ between two snapshots.
pub(super) struct Changes<'a> {
    pub(super) created: Vec<&'a Value>,
    pub(super) updated: Vec<&'a Value>,
    pub(super) deleted: Vec<&'a Value>,
}

impl Snapshot {
    pub(super) async fn read(fork: &Api) -> anyhow::Result<Self> {
        let mut stored = objects::stored_resources(fork).await?;
        stored.retain(|resource| !matches!(resource.name().as_str(), "events" | "leases.coordination.k8s.io"));
        // A definition may be deleted meanwhile, and a fork cannot convert every custom resource.
        let lists = objects::list_all(fork, &stored, "").await.into_iter().filter_map(|(_, list)| list.ok());
        let objects = lists.flatten().map(|object| (meta::uid(&object).to_owned(), object)).collect();
        let resources = Resources::read(fork).await.map_err(objects::error)?;
        Ok(Self { objects, faults: gather::scan(fork, &resources, "").await.findings, resources })
    }

    pub(super) fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.objects.values().filter(move |object| meta::kind(object) == kind)
    }

    pub(super) fn changes_since<'a>(&'a self, before: &'a Self) -> Changes<'a> {
        let only_in = |one: &'a Self, other: &Self| {
            one.objects.iter().filter(|(uid, _)| !other.objects.contains_key(*uid)).map(|(_, it)| it).collect()
        };
        let is_updated = |new: &&Value| {
            before.objects.get(meta::uid(new)).is_some_and(|old| old != *new && content(old) != content(new))
        };
        let updated = self.objects.values().filter(is_updated).collect();
        Changes { created: only_in(self, before), updated, deleted: only_in(before, self) }
    }
}

impl<'a> Changes<'a> {
    pub(super) fn all(&self) -> impl Iterator<Item = &'a Value> {
        self.created.iter().chain(&self.updated).chain(&self.deleted).copied()
    }

    /// The autoscalers that have changed, or whose target has.
    pub(super) fn autoscalers(&self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Value> {
        snapshot.of_kind("HorizontalPodAutoscaler").filter(|autoscaler| {
            let target = &autoscaler["spec"]["scaleTargetRef"];
            let is_target = |object: &Value| {
                meta::namespace(object) == meta::namespace(autoscaler)
                    && meta::kind(object) == meta::kind(target)
                    && target["name"] == meta::name(object)
            };
            self.all().any(|object| is_target(object) || meta::uid(object) == meta::uid(autoscaler))
        })
    }
}

/// Without what every apply rewrites, and what an autoscaler reports for lack of metrics.
fn content(object: &Value) -> Value {
    let mut object = object.clone();
    for field in ["resourceVersion", "managedFields"] {
        tree::remove(&mut object, &["metadata", field]);
    }
    meta::remove_annotation(&mut object, LAST_APPLIED);
    if meta::kind(&object) == "HorizontalPodAutoscaler" {
        tree::remove(&mut object, &["status"]);
    }
    object
}
