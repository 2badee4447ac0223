//! Checks that the selected components can start, before anything is changed.

use anyhow::{anyhow, ensure};
use trireme_cluster::{Spec, service_name, spec::ProxyMode};
use trireme_machine::{host::prerequisites, state::StateDir};

use super::Selection;

/// What a user can start on a host that cannot run a node.
pub const WITHOUT_NODES: &str = "Use --simulated-nodes for a cluster whose Pods become Ready without running, or \
    --nodes 0 for only the control plane.";

pub(super) fn check(
    selection: &Selection,
    spec: &Spec,
    has_node_components: bool,
    state: Option<&StateDir>,
) -> anyhow::Result<()> {
    let running = state.map(|state| state.processes().running()).transpose()?.unwrap_or_default();
    if has_node_components {
        prerequisites::check(|name| selection.has(name)).map_err(with_alternatives)?;
        // The probe takes a moment, and a running node has proved the same.
        if !running.iter().any(|name| service_name(name) == "kubelet") {
            let has_nftables_proxy = selection.has("proxy") && spec.network.proxy_mode == ProxyMode::Nftables;
            prerequisites::check_kernel(has_nftables_proxy).map_err(with_alternatives)?;
        }
        prerequisites::check_runtime(&spec.components)?;
    }
    let stored = state.map(StateDir::spec).transpose()?.flatten();
    super::addresses::check(spec, stored.as_ref())?;
    if let Some(stored) = stored.filter(|_| !running.is_empty()) {
        check_node_components(&stored, spec)?;
    }
    let has_store = selection.has("store")
        || spec.setting("apiserver", "etcd-servers").is_some()
        || running.iter().any(|name| service_name(name) == "store");
    ensure!(
        has_store || !selection.has("apiserver"),
        "the API server needs a running store; use --only store,apiserver"
    );
    Ok(())
}

fn with_alternatives(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error}\n{WITHOUT_NODES}")
}

/// Running Pods depend on their runtime and network, and the rules of two proxies would conflict.
fn check_node_components(running: &Spec, spec: &Spec) -> anyhow::Result<()> {
    let is_changed = |name| running.is_disabled(name) != spec.is_disabled(name);
    for (option, is_changed) in [
        ("--disable network", is_changed("network")),
        ("--disable proxy", is_changed("proxy")),
        ("--container-runtime-endpoint", running.components.runtime_socket() != spec.components.runtime_socket()),
    ] {
        ensure!(
            !is_changed,
            "`{option}` differs from the running cluster's; repeat its options, or run `trireme down` first"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::{selection::only, spec};

    #[test]
    fn an_api_server_without_a_store_is_rejected() {
        let check = |components: &str, spec: Spec| {
            check(&only(components, &spec), &spec, false, None).map_err(|error| error.to_string())
        };
        assert!(check("apiserver", spec("")).unwrap_err().contains("needs a running store"));
        assert!(check("apiserver,scheduler", spec("")).is_err());
        for components in ["store,apiserver", "scheduler", ""] {
            assert_eq!(check(components, spec("")), Ok(()), "{components}");
        }
        assert_eq!(check("apiserver", spec("set: ['apiserver.etcd-servers=http://127.0.0.1:2379']")), Ok(()));
    }
}
