//! The objects that `up` applies at every start.

mod manifests;

use anyhow::Context as _;
use serde_json::Value;
use trireme_cluster::Spec;

use super::{
    apply::{self, Owner},
    options::Selection,
    screen::Screen,
};
use crate::admin::AdminClient;

/// The add-ons of one run.
#[derive(Default)]
pub(super) struct Addons {
    manifests: Vec<Value>,
}

impl Addons {
    /// Reads the add-ons' files. A command that only restarts services has no add-ons.
    pub(super) fn load(spec: &Spec, selection: &Selection) -> anyhow::Result<Self> {
        if selection.is_internal || !selection.has("apiserver") {
            return Ok(Self::default());
        }
        let manifests = spec.manifests.as_deref().map(manifests::load).transpose().context("--manifests")?;
        Ok(Self { manifests: manifests.unwrap_or_default() })
    }

    pub(super) async fn apply(&self, api: &AdminClient, screen: &Screen) -> anyhow::Result<()> {
        if !self.manifests.is_empty() {
            screen.step_async("manifests", apply::all(api, &self.manifests, Owner::Up)).await.context("--manifests")?;
        }
        Ok(())
    }
}
