//! Finds and restores what a running machine has lost: its rules in a reload of the firewall, or its images under disk
//! pressure.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::SystemTime};

use anyhow::ensure;

use crate::{
    host::{self, bridge},
    images::{local, supplied},
    state::StateDir,
};

/// By default, the kubelet collects images when less than 15 % of their disk is free.
const MIN_FREE_PERCENT: u64 = 16;

/// Something that a start has set up, and that is gone.
#[derive(Debug, PartialEq, Eq)]
pub struct Loss(Kind);

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Rules,
    Images { node: String, directory: PathBuf, socket: PathBuf, names: Vec<String> },
}

/// Checks a machine, once or repeatedly.
#[derive(Clone, Default)]
pub struct Upkeep {
    /// For each node, the version of its containerd's database that had all images.
    complete: BTreeMap<String, SystemTime>,
}

impl Upkeep {
    /// What cannot be checked counts as present.
    pub fn check(&mut self, state: &StateDir) -> Vec<Loss> {
        if !host::is_root() {
            return Vec::new();
        }
        let mut losses = Vec::from_iter(bridge::lacks_rules(state).unwrap_or_default().then_some(Loss(Kind::Rules)));
        for (node, directory, socket) in local::running_nodes(state).unwrap_or_default() {
            let version = supplied::last_change(&directory).filter(|version| self.complete.get(&node) != Some(version));
            match version.and_then(|version| Some((version, supplied::missing(&directory, &socket).ok()?))) {
                Some((version, names)) if names.is_empty() => _ = self.complete.insert(node, version),
                Some((_, names)) => losses.push(Loss(Kind::Images { node, directory, socket, names })),
                None => {}
            }
        }
        losses
    }
}

impl Loss {
    /// The caller holds the lock of the state directory.
    pub fn restore(&self, state: &StateDir) -> anyhow::Result<()> {
        let Kind::Images { directory, socket, .. } = &self.0 else { return bridge::restore_rules(state) };
        let disk = nix::sys::statvfs::statvfs(&directory.join("containerd/root"))?;
        let has_room = disk.blocks_available() * 100 >= disk.blocks() * MIN_FREE_PERCENT;
        ensure!(has_room || !collects_images(state), "less than {MIN_FREE_PERCENT} % of the disk is free");
        supplied::import_again(state.root(), directory, socket)
    }
}

fn collects_images(state: &StateDir) -> bool {
    let plan = state.processes().plan().unwrap_or_default();
    let mut arguments = plan.processes.iter().flat_map(|process| &process.arguments);
    arguments.rfind(|it| it.starts_with("--shared-disk")).is_none_or(|it| it.ends_with("=false"))
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Rules => {
                write!(f, "the host has lost the rules that forward the nodes' traffic; the agent restores them")
            }
            Kind::Images { node, names, .. } => write!(
                f,
                "{node} has lost the images {}; the agent imports them again when {MIN_FREE_PERCENT} % of the disk is free",
                names.join(", ")
            ),
        }
    }
}
