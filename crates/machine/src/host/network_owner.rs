//! Only one cluster at a time may have a node in the host's network namespace.

use std::{fs, path::Path};

use anyhow::Context as _;

use crate::{
    process::Processes,
    state::{LocalCluster, StateDir},
};

/// The file that records which state directory holds the host network.
pub const OWNER_FILE: &str = "/run/trireme/host-network";

/// Acquires the host network for a node of this cluster if it is free, and returns whether it did. `owner_file`
/// records its owner.
///
/// # Errors
/// The file cannot be written.
pub fn acquire_host_network(state: &StateDir, owner_file: &Path) -> anyhow::Result<bool> {
    if let Ok(owner) = fs::read_to_string(owner_file)
        && Path::new(&owner) != state.root()
        // Match by environment variable, not by pid file: the state directory may have been moved.
        && Processes::new(Path::new(&owner)).any_started_here()?
    {
        return Ok(false);
    }
    let write = || {
        owner_file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(owner_file, state.root().as_os_str().as_encoded_bytes())
    };
    write().with_context(|| owner_file.display().to_string())?;
    Ok(true)
}

/// Releases the host network if this cluster holds it.
pub(crate) fn release_host_network(state: &StateDir) {
    if fs::read_to_string(OWNER_FILE).is_ok_and(|owner| Path::new(&owner) == state.root()) {
        // A stale file is harmless.
        let _ignored = fs::remove_file(OWNER_FILE);
    }
}

/// Describes where node 1 runs, and whether Services are reachable from this host.
pub fn summary(cluster: &LocalCluster) -> String {
    match cluster.nodes.get(&1) {
        _ if cluster.joined().is_some() => String::new(),
        None => "The cluster has no nodes, so Pods stay Pending.".to_owned(),
        Some(true) => format!("{} uses the host network, so Services are reachable from here.", cluster.node_name(1)),
        Some(false) => format!(
            "Another cluster uses the host network, so Services are not reachable from here. Use:\n  \
             ip netns exec {} curl ADDRESS",
            cluster.namespace(1)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_reports_whether_services_are_reachable() {
        let text = |nodes: &[(u8, bool)]| {
            summary(&LocalCluster {
                id: "0a1b2c".to_owned(),
                network: [10, 200, 7],
                nodes: nodes.iter().copied().collect(),
                ..LocalCluster::default()
            })
        };
        assert!(text(&[]).contains("no node"));
        assert!(text(&[(1, true), (2, false)]).contains("are reachable from here"));
        assert!(text(&[(1, false)]).contains("not reachable") && text(&[(1, false)]).contains("trireme-0a1b2c-n1"));
    }
}
