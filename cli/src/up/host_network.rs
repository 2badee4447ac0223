//! Only one instance at a time may have a node in the host's network namespace.

use std::{fs, path::Path};

use anyhow::Context as _;

use crate::{
    process,
    state::{Instance, State},
};

/// The file that records which state directory holds the host network.
pub(crate) const HOLDER: &str = "/run/trireme/host-network";

/// Takes the host network for a node of this instance if it is free, and returns whether it did. The file `holder`
/// records its owner.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn take_host_network(state: &State, holder: &Path) -> anyhow::Result<bool> {
    if let Ok(other) = fs::read_to_string(holder)
        && Path::new(&other) != state.root()
        // By mark, not by pid file: its directory may have been moved.
        && !process::started_from(Path::new(&other))?.is_empty()
    {
        return Ok(false);
    }
    let take = || {
        holder.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(holder, state.root().as_os_str().as_encoded_bytes())
    };
    take().with_context(|| holder.display().to_string())?;
    Ok(true)
}

/// Gives up the host network if this instance has it.
pub(crate) fn release_host_network(state: &State) {
    if fs::read_to_string(HOLDER).is_ok_and(|holder| Path::new(&holder) == state.root()) {
        // A stale file is harmless.
        let _failed = fs::remove_file(HOLDER);
    }
}

/// Describes where node 1 runs, and whether Services are reachable from this host.
pub(crate) fn summary(instance: &Instance) -> String {
    match instance.nodes.get(&1) {
        None => "The cluster has no nodes, so Pods stay Pending.".to_owned(),
        Some(true) => "node-1 uses the host network, so Services are reachable from here.".to_owned(),
        Some(false) => format!(
            "Another cluster uses the host network, so Services are not reachable from here. Use:\n  \
             ip netns exec {} curl ADDRESS",
            instance.namespace(1)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_reports_whether_services_are_reachable() {
        let text = |nodes: &[(u8, bool)]| {
            summary(&Instance {
                version: 1,
                id: "0a1b2c".to_owned(),
                network: [10, 200, 7],
                store_members: 1,
                nodes: nodes.iter().copied().collect(),
                was_up: false,
            })
        };
        assert!(text(&[]).contains("no node"));
        assert!(text(&[(1, true), (2, false)]).contains("are reachable from here"));
        assert!(text(&[(1, false)]).contains("not reachable") && text(&[(1, false)]).contains("trireme-0a1b2c-n1"));
    }
}
