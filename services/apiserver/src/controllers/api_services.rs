//! Registers an APIService for each group and version that this server handles itself.
//!
//! Those of built-in groups are created at startup and then left to the administrator. Those of custom resources follow
//! their definitions. An APIService without the management label is left alone.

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
use crate::contract::{Context, Objects, Stored};
use crate::error::Error;

/// The label that says how an APIService is managed.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
const AT_START: &str = "onstart";
const ALWAYS: &str = "true";

/// The controller that maintains the local APIServices.
pub(crate) struct ApiServices {
    objects: Arc<dyn Objects>,
    cache: Cache,
    kind: Arc<Kind>,
    /// The kinds and the APIService edition at the last run that had nothing to do.
    done: ArcSwapOption<(Arc<Registry>, u64)>,
}

// === impl ApiServices ===

impl ApiServices {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        let kind = deps.kind("apiregistration.k8s.io", "apiservices")?;
        Ok(Self { objects: deps.objects.clone(), cache: deps.cache.clone(), kind, done: ArcSwapOption::empty() })
    }

    /// Deletes the APIServices whose API no longer exists.
    async fn clear(&self, present: &[Arc<Stored>], wanted: &[Value], starting: bool) -> Result<(), Status> {
        let context = Context::internal(self.check());
        let managed = |stored: &Stored| match stored.label(MANAGED) {
            Some(ALWAYS) => true,
            Some(AT_START) => starting,
            _ => false,
        };
        let is_wanted = |stored: &Stored| wanted.iter().any(|wanted| meta::name(wanted) == &*stored.name);
        for stored in present.iter().filter(|stored| managed(stored) && !is_wanted(stored)) {
            remove(self.objects.as_ref(), &context, &self.kind, stored, false).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl BootstrapController for ApiServices {
    fn check(&self) -> &'static str {
        "poststarthook/kube-apiserver-autoregistration"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn run(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        // Read in this order, so that the CRD of every listed APIService is known.
        let (edition, present) = (reader.edition(&self.kind), reader.list(&self.kind, None));
        let kinds = self.cache.kinds();
        let done = self.done.load_full();
        if done.as_ref().is_some_and(|done| Arc::ptr_eq(&done.0, &kinds) && done.1 == edition) {
            return Ok(());
        }
        let starting = done.is_none();
        let wanted = wanted(&kinds);
        let retained = wanted.iter().filter(|wanted| starting || meta::label(wanted, MANAGED) == Some(ALWAYS));
        let retained = retained.map(|wanted| (self.kind.clone(), wanted.clone())).collect();
        ensure_all(&self.objects, self.check(), retained, reconcile).await?;
        self.clear(&present, &wanted, starting).await?;
        self.done.store(Some(Arc::new((kinds, edition))));
        Ok(())
    }
}

/// The APIServices of these kinds.
fn wanted(kinds: &Registry) -> Vec<Value> {
    let mut all: Vec<(&str, &str, &str)> = Vec::new();
    for kind in kinds.iter().filter(|kind| kind.group != "apiregistration.k8s.io") {
        let (group, version) = (kind.group.as_str(), kind.version.as_str());
        let own = priorities::OWN.iter().any(|(known, of, ..)| (*known, *of) == (group, version));
        let entry = (group, version, if own { AT_START } else { ALWAYS });
        if !all.contains(&entry) {
            all.push(entry);
        }
    }
    let object = |(group, version, managed): &(&str, &str, &str)| {
        let (group_priority, version_priority) = priorities::of(group, version);
        json!({
            "apiVersion": "apiregistration.k8s.io/v1",
            "kind": "APIService",
            "metadata": {"name": format!("{version}.{group}"), "labels": {MANAGED: managed}},
            "spec": {
                "group": group,
                "groupPriorityMinimum": group_priority,
                "version": version,
                "versionPriority": version_priority,
            },
        })
    };
    all.iter().map(object).collect()
}

/// Updates an APIService to the desired state, if it is managed automatically.
fn reconcile(wanted: &Value, api_service: &mut Value) {
    if matches!(meta::label(api_service, MANAGED), Some(ALWAYS | AT_START)) {
        api_service["spec"] = wanted["spec"].clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconciles_only_automanaged_api_services() {
        let wanted = wanted(Registry::builtin());
        assert_eq!(wanted.len(), priorities::OWN.len() - 1);
        let apps = wanted.iter().find(|wanted| meta::name(wanted) == "v1.apps").unwrap();
        assert_eq!(apps["metadata"]["labels"][MANAGED], "onstart");
        let mut theirs = json!({"metadata": {"name": "v1.apps"}, "spec": {"versionPriority": 1}});
        reconcile(apps, &mut theirs);
        assert_eq!(theirs["spec"], json!({"versionPriority": 1}));
        theirs["metadata"]["labels"] = json!({MANAGED: "true"});
        reconcile(apps, &mut theirs);
        assert_eq!(theirs["spec"], apps["spec"]);
    }
}
