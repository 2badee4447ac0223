//! Adopts a state directory that was moved or copied.
//!
//! The cluster's ID follows its path, so a copy never shares kernel names with its original. Everything else that
//! still refers to the former location is discarded here; API objects, certificates, images and volumes stay.

use std::{fs, path::Path};

use anyhow::{Context as _, anyhow, ensure};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};

use super::{
    READY_TIMEOUT, database, node::Node, ports, screen::Screen, services::Plan, store_identity::StoreIdentity,
};
use crate::{
    cri, down,
    process::{self, Process},
    ready, shell,
    state::StateDir,
};

/// Host directories that link container records to running containers.
const HOST_RUNTIME_DIRS: [&str; 3] = ["/run/netns", "/run/containerd", "/var/lib/cni"];
/// A CNI configuration whose teardown does nothing.
const NO_NETWORK: &str = r#"{"cniVersion": "0.3.1", "name": "none", "plugins": [{"type": "loopback"}]}"#;

/// Prepares the directory for use at its current path. Must run before `instance.json` gets the new ID.
pub(super) fn adopt(state: &StateDir, database: Option<&database::Backend>, screen: &Screen) -> anyhow::Result<()> {
    let stored = state.cluster()?;
    if let Some(stored) = &stored
        && !state.ports()?.is_empty()
    {
        StoreIdentity::open(state, stored)?;
    }
    if stored.as_ref().is_some_and(|stored| stored.id == state.id()) {
        return Ok(());
    }
    ensure!(
        process::find_by_state_dir(state.root())?.is_empty(),
        "a cluster whose state directory was moved or deleted from this path is still running; \
         stop it with `trireme down --state-dir {}`",
        shell::quoted(state.root())
    );
    if stored.is_some() {
        database::confirm_after_relocation(state, database)?;
        screen.notice("The state directory was moved or copied; adopting it.")?;
        down::stop(state)?;
        ports::release(state)?;
    }
    Ok(())
}

/// Removes the container records and Pod addresses that node `n` has from a former location. In a copy they describe
/// the original's running Pods, whose networks the kubelet would otherwise tear down.
pub(super) fn reset_node(plan: &Plan<'_>, n: u8, runtime: &tokio::runtime::Runtime) -> anyhow::Result<()> {
    let state = plan.state;
    let cni = state.node_dir(n).join("cni");
    let names = fs::read_dir(&cni).into_iter().flatten().flatten().filter_map(|e| e.file_name().into_string().ok());
    let ids = names.filter_map(|name| Some(name.strip_prefix("10-trireme-")?.strip_suffix(".conflist")?.to_owned()));
    let former_ids: Vec<String> =
        ids.filter(|id| *id != plan.cluster.id && u32::from_str_radix(id, 16).is_ok()).collect();
    if former_ids.is_empty() {
        return Ok(());
    }
    let node = Node::new(plan, n);
    let mut containerd = Process { namespace: None, ..node.containerd()? };
    // Different flags make the next `up` restart it if this one is interrupted.
    containerd.arguments.push(format!("--address={}", node.socket().display()));
    let processes = [format!("kubelet-{n}"), containerd.name.clone()];
    process::stop(state, &processes)?;
    // containerd uses the first file by name.
    let placeholder = cni.join("00-none.conflist");
    fs::write(&placeholder, NO_NETWORK)?;
    let result = start_isolated(&containerd, state)
        .and_then(|()| runtime.block_on(ready::wait(&containerd, &[&containerd], state, READY_TIMEOUT)))
        .and_then(|()| cri::remove_pods(&node.socket()));
    process::stop(state, &processes)?;
    fs::remove_file(&placeholder)?;
    result?;
    for id in former_ids {
        let addresses = state.node_dir(n).join(format!("ipam/trireme-{id}"));
        if addresses.exists() {
            fs::remove_dir_all(addresses)?;
        }
        fs::remove_file(cni.join(format!("10-trireme-{id}.conflist")))?;
    }
    Ok(())
}

/// Starts containerd in a mount namespace in which the host looks freshly booted.
fn start_isolated(containerd: &Process, state: &StateDir) -> anyhow::Result<()> {
    let start = || {
        let none: Option<&str> = None;
        // This affects only the calling thread and the processes it starts.
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
        for directory in HOST_RUNTIME_DIRS.into_iter().filter(|directory| Path::new(directory).is_dir()) {
            mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), none).context(directory)?;
        }
        containerd.start(state).map(drop)
    };
    std::thread::scope(|scope| scope.spawn(start).join()).map_err(|_| anyhow!("thread panicked"))?
}
