//! One cluster with one node, for the tests that need only a namespace in it.
//!
//! `cargo xtask test` runs their modules in one process; see `xtask/src/test/together.rs`. A test that runs alone starts
//! the cluster for itself.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use trireme_testkit::{Cluster, Output};

use crate::support::without_add_ons;

/// The last test that holds the cluster stops it. Nothing would drop a strong reference in a static.
static CURRENT: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());

/// A test's namespace in the shared cluster.
pub(crate) struct Namespace {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) name: &'static str,
}

impl Namespace {
    /// Creates the namespace, and waits until it accepts Pods.
    pub(crate) fn create(name: &'static str) -> anyhow::Result<Self> {
        let namespace = Self { cluster: cluster()?, name };
        namespace.cluster.kubectl(&format!("create namespace {name}"))?.ok()?;
        namespace.kubectl("wait serviceaccount/default --for=create --timeout=120s")?.ok()?;
        Ok(namespace)
    }

    /// Runs kubectl in this namespace, with space-separated arguments.
    pub(crate) fn kubectl(&self, arguments: &str) -> anyhow::Result<Output> {
        self.cluster.kubectl(&format!("--namespace={} {arguments}", self.name))
    }

    pub(crate) fn apply(&self, manifest: &str) -> anyhow::Result<String> {
        self.cluster.kubectl_with(&["--namespace", self.name, "apply", "-f", "-"], manifest)?.ok()
    }
}

fn cluster() -> anyhow::Result<Arc<Cluster>> {
    let mut current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(cluster) = current.upgrade() {
        return Ok(cluster);
    }

    let cluster = Arc::new(Cluster::up(without_add_ons("--no-console"))?);
    *current = Arc::downgrade(&cluster);
    Ok(cluster)
}
