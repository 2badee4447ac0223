//! Registers an APIService for each group and version that this server handles itself.
//!
//! APIServices for built-in groups are created at startup and then left to the administrator. Those for custom
//! resources follow their CRDs. An APIService without the management label is left alone.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::ensure::{ensure_all, remove};
use super::{BootstrapController, ControllerContext};
use crate::aggregation::priorities;
use crate::cache::Cache;
use crate::error::Error;
use crate::types::{Context, Objects, Stored};

/// The label that specifies how an APIService is managed.
const AUTOMANAGED_LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";
const MANAGE_ON_START: &str = "onstart";
const MANAGE_CONTINUOUSLY: &str = "true";

/// The controller that maintains the local APIServices.
pub(crate) struct ApiServices {
    objects: Arc<dyn Objects>,
    cache: Cache,
    kind: Arc<Kind>,
    /// The kinds and the APIService snapshot ID at the last successful run.
    last_synced: ArcSwapOption<(Arc<Registry>, u64)>,
}

// === impl ApiServices ===

impl ApiServices {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        let kind = deps.kind("apiregistration.k8s.io", "apiservices")?;
        Ok(Self { objects: deps.objects.clone(), cache: deps.cache.clone(), kind, last_synced: ArcSwapOption::empty() })
    }

    /// Deletes the APIServices whose API no longer exists.
    async fn prune(&self, existing: &[Arc<Stored>], desired: &[Value], is_first_run: bool) -> Result<(), Status> {
        let context = Context::internal(self.health_check_name());
        let is_managed = |stored: &Stored| match stored.label(AUTOMANAGED_LABEL) {
            Some(MANAGE_CONTINUOUSLY) => true,
            Some(MANAGE_ON_START) => is_first_run,
            _ => false,
        };
        let is_desired = |stored: &Stored| desired.iter().any(|desired| meta::name(desired) == &*stored.name);
        for stored in existing.iter().filter(|stored| is_managed(stored) && !is_desired(stored)) {
            remove(self.objects.as_ref(), &context, &self.kind, stored, false).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl BootstrapController for ApiServices {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/kube-apiserver-autoregistration"
    }

    fn health_check_names(&self) -> Vec<&'static str> {
        vec![self.health_check_name(), "autoregister-completion"]
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn run(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        // Read in this order, so that the CRD of every listed APIService is known.
        let (snapshot_id, existing) = (reader.snapshot_id(&self.kind), reader.list(&self.kind, None));
        let kinds = self.cache.kinds();
        let last_synced = self.last_synced.load_full();
        if last_synced
            .as_ref()
            .is_some_and(|last_synced| Arc::ptr_eq(&last_synced.0, &kinds) && last_synced.1 == snapshot_id)
        {
            return Ok(());
        }
        let is_first_run = last_synced.is_none();
        let desired = desired_api_services(&kinds);
        let to_ensure = desired
            .iter()
            .filter(|desired| is_first_run || meta::label(desired, AUTOMANAGED_LABEL) == Some(MANAGE_CONTINUOUSLY));
        let to_ensure = to_ensure.map(|desired| (self.kind.clone(), desired.clone())).collect();
        ensure_all(&self.objects, self.health_check_name(), to_ensure, reconcile).await?;
        self.prune(&existing, &desired, is_first_run).await?;
        self.last_synced.store(Some(Arc::new((kinds, snapshot_id))));
        Ok(())
    }
}

/// The APIServices of these kinds.
fn desired_api_services(kinds: &Registry) -> Vec<Value> {
    let mut entries: Vec<(&str, &str, &str)> = Vec::new();
    for kind in kinds.iter().filter(|kind| kind.group != "apiregistration.k8s.io") {
        let (group, version) = (kind.group.as_str(), kind.version.as_str());
        let is_builtin = priorities::BUILTIN
            .iter()
            .any(|(builtin_group, builtin_version, ..)| (*builtin_group, *builtin_version) == (group, version));
        let entry = (group, version, if is_builtin { MANAGE_ON_START } else { MANAGE_CONTINUOUSLY });
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    let object = |(group, version, managed): &(&str, &str, &str)| {
        let (group_priority, version_priority) = priorities::lookup(group, version);
        json!({
            "apiVersion": "apiregistration.k8s.io/v1",
            "kind": "APIService",
            "metadata": {"name": format!("{version}.{group}"), "labels": {AUTOMANAGED_LABEL: managed}},
            "spec": {
                "group": group,
                "groupPriorityMinimum": group_priority,
                "version": version,
                "versionPriority": version_priority,
            },
        })
    };
    entries.iter().map(object).collect()
}

/// Updates an APIService to the desired state, if it is managed automatically.
fn reconcile(desired: &Value, api_service: &mut Value) {
    if matches!(meta::label(api_service, AUTOMANAGED_LABEL), Some(MANAGE_CONTINUOUSLY | MANAGE_ON_START)) {
        api_service["spec"] = desired["spec"].clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconciles_only_automanaged_api_services() {
        let desired = desired_api_services(Registry::builtin());
        assert_eq!(desired.len(), priorities::BUILTIN.len() - 1);
        let apps = desired.iter().find(|desired| meta::name(desired) == "v1.apps").unwrap();
        assert_eq!(apps["metadata"]["labels"][AUTOMANAGED_LABEL], "onstart");
        let mut existing = json!({"metadata": {"name": "v1.apps"}, "spec": {"versionPriority": 1}});
        reconcile(apps, &mut existing);
        assert_eq!(existing["spec"], json!({"versionPriority": 1}));
        existing["metadata"]["labels"] = json!({AUTOMANAGED_LABEL: "true"});
        reconcile(apps, &mut existing);
        assert_eq!(existing["spec"], apps["spec"]);
    }
}
