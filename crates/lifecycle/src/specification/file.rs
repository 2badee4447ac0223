//! Reads a specification from a file.

use std::path::Path;

use anyhow::Context as _;
use trireme_cluster::Spec;
use trireme_inspect::manifests;
use trireme_machine::{state::StateDir, tilde};

use crate::converge;

/// The specification in a user's file. `existing` is the state directory of the cluster that it is meant for.
pub fn read_file(file: &Path, existing: Option<&StateDir>) -> anyhow::Result<Spec> {
    let stored = existing.map(StateDir::spec).transpose()?.flatten();
    let text = manifests::decode(&manifests::load(file)?);
    let read = || {
        let mut spec = Spec::parse(&text)?;
        spec.zone = spec.zone.or(stored.and_then(|stored| stored.zone));
        complete(spec, file.parent().unwrap_or(Path::new(".")), existing)
    };
    read().with_context(|| file.display().to_string())
}

/// A machine's own specification.
pub fn stored(state: &StateDir) -> anyhow::Result<Spec> {
    read_file(&state.spec_file(), Some(state))
}

/// Resolves the paths and the address ranges, and validates the result.
pub(super) fn complete(spec: Spec, directory: &Path, existing: Option<&StateDir>) -> anyhow::Result<Spec> {
    let mut spec = absolute(spec, directory)?;
    spec.set = spec.set.into_iter().map(tilde::expand_setting).collect();
    // Until a first start has succeeded, the ranges can be corrected.
    let fixed = match existing {
        Some(state) if converge::had_data(state)? => Some(state.spec()?.unwrap_or_default()),
        _ => None,
    };
    converge::resolve_ranges(spec, fixed.as_ref())
}

/// Resolves the specification's relative paths, so that it can be stored.
pub fn absolute(mut spec: Spec, base: &Path) -> anyhow::Result<Spec> {
    let resolve = |path: &Path| std::path::absolute(base.join(tilde::expand(path)));
    spec.images = spec.images.as_deref().map(resolve).transpose().context("images")?;
    spec.manifests = spec.manifests.as_deref().map(resolve).transpose().context("manifests")?;
    spec.gateway_api_crds = spec.gateway_api_crds.as_deref().map(resolve).transpose().context("gatewayApiCrds")?;
    if spec.containerd.registry_hosts.is_some() {
        let directories =
            spec.containerd.registry_directories().iter().map(|d| resolve(d)).collect::<Result<Vec<_>, _>>();
        spec.containerd.registry_hosts = Some(std::env::join_paths(directories?)?.into());
    }
    Ok(spec)
}
