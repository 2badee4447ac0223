//! What only a cluster with a name has: a context in the user's kubeconfig.

use std::path::Path;

use anyhow::Context as _;
use trireme_lifecycle::Progress;
use trireme_machine::state::StateDir;

use crate::ui::{
    kubeconfig::{self, entries::Entries, file, kubectl_files, merge},
    names,
};

/// Fails if the context of the cluster in `directory` would replace another.
pub(crate) fn check(directory: &Path) -> anyhow::Result<()> {
    let Some(name) = names::of(directory) else { return Ok(()) };
    let state = StateDir::existing(directory).map_or_else(|| StateDir::deleted(directory), Ok)?;
    merge::check_name(&name, state.root(), &kubectl_files()?)
}

/// Adds or updates the context, and makes it the current one. The cluster starts even if that fails.
pub(crate) fn select_context(state: &StateDir, progress: &Progress) {
    let Some(name) = names::of(state.root()) else { return };
    let select = || {
        let source = file::read(&state.kubeconfig())?.context("the cluster has no kubeconfig")?;
        let entries = Entries::new(&source, &name, None, state.root())?.keeping_edits();
        merge::merge(&entries, &kubectl_files()?, &state.kubeconfig())
    };
    if let Err(error) = select() {
        progress.line(&format!("warning: failed to add the context {name}: {error:#}"));
    }
}

/// The cluster's name, if kubectl uses it by default.
pub(super) fn current_context(state: &StateDir) -> Option<String> {
    names::of(state.root()).filter(|_| kubeconfig::current_cluster().is_some_and(|it| it.root() == state.root()))
}
