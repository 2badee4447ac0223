//! Reads a cluster's Secrets, in steps between which a deadline or a cancellation can end the work.

use serde_json::Value;
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, Resource, Resources, escape};
use trireme_machinery::tree;

use super::{Redactor, Secrets};

/// A Secret has up to 1 MiB.
const PAGE_SIZE: usize = 100;
/// Helm's releases are large, and hold compressed manifests that nothing would log.
const IGNORED_TYPE: &str = "helm.sh/release.v1";

impl Secrets {
    /// Adds the Secrets of a namespace, or of all if that is empty. Returns whether all of them could be read.
    pub(crate) async fn read(&mut self, api: &Api, resources: &Resources, namespace: &str) -> bool {
        let Some(resource) = resources.by_name("secrets") else { return true };
        let is_complete = self.read_pages(api, resource, namespace).await.is_ok();
        if !is_complete && namespace.is_empty() {
            let _forbidden_too = self.read_pages(api, resource, &api.namespace).await;
        }
        is_complete
    }

    async fn read_pages(&mut self, api: &Api, resource: &Resource, namespace: &str) -> Result<(), Outcome> {
        let selector = escape(&format!("type!={IGNORED_TYPE}"));
        let path = format!("{}?limit={PAGE_SIZE}&fieldSelector={selector}", resource.path(namespace, ""));
        let mut token = String::new();
        loop {
            let page = api.get(&format!("{path}&continue={token}")).await?.body;
            self.add_all(tree::items(&page["items"])).await;
            token = escape(tree::text(&page, &["metadata", "continue"]));
            if token.is_empty() {
                return Ok(());
            }
        }
    }

    /// Adds Secrets that have been read.
    pub(crate) async fn add_all(&mut self, secrets: impl Iterator<Item = &Value>) {
        for secret in secrets.filter(|secret| secret["type"] != IGNORED_TYPE) {
            self.strip_secret(&mut secret.clone());
            tokio::task::yield_now().await;
        }
    }

    /// As [`Self::redactor`], on another thread, because sorting many values takes seconds.
    pub(crate) async fn into_redactor(self) -> anyhow::Result<Redactor> {
        Ok(trireme_service::tasks::blocking(|| self.redactor()).await?)
    }
}
