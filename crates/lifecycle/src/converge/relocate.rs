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
use trireme_cluster::{Plan, Process};
use trireme_machine::{
    removal::{self, Record},
    shell,
    state::StateDir,
    teardown::{self, cri},
};

use super::{database, ports, startup::READY_TIMEOUT, store_identity::StoreIdentity};
use crate::{Progress, ready};

/// Host directories that link container records to running containers.
const HOST_RUNTIME_DIRS: [&str; 3] = ["/run/netns", "/run/containerd", "/var/lib/cni"];
/// A CNI configuration whose teardown does nothing.
const NO_NETWORK: &str = r#"{"cniVersion": "0.3.1", "name": "none", "plugins": [{"type": "loopback"}]}"#;

/// Prepares the directory for use at its current path. Must run before `instance.json` gets the new ID.
pub(super) fn adopt(state: &StateDir, database: Option<&database::Backend>, progress: &Progress) -> anyhow::Result<()> {
    let stored = state.cluster()?;
    if let Some(stored) = &stored
        && state.ports()?.contains_key("store-peer")
    {
        StoreIdentity::open(state, stored)?;
    }
    if stored.as_ref().is_some_and(|stored| stored.id == state.id()) {
        return Ok(());
    }
    ensure!(
        !state.processes().any_started_here()?,
        "a cluster whose state directory was moved or deleted from this path is still running; \
         stop it with `trireme down --state-dir {}`",
        shell::quoted(state.root())
    );
    if stored.is_some() {
        database::confirm_after_relocation(state, database)?;
        progress.result("The state directory was moved or copied; adopting it.")?;
        teardown::stop(state)?;
        ports::release(state)?;
    }
    Ok(())
}

/// Removes the container records and Pod addresses that node `n` has from a former location. In a copy they describe
/// the original's running Pods, whose networks the kubelet would otherwise tear down.
pub(super) fn reset_node(state: &StateDir, plan: &Plan, n: u8) -> anyhow::Result<()> {
    let name = format!("containerd-{n}");
    let Some(mut containerd) = plan.processes.iter().find(|process| process.name == name).cloned() else {
        return Ok(());
    };
    let cni = state.node_dir(n).join("cni");
    let names = fs::read_dir(&cni).into_iter().flatten().flatten().filter_map(|e| e.file_name().into_string().ok());
    let ids = names.filter_map(|name| Some(name.strip_prefix("10-trireme-")?.strip_suffix(".conflist")?.to_owned()));
    let former_ids: Vec<String> = ids.filter(|id| *id != state.id() && u32::from_str_radix(id, 16).is_ok()).collect();
    if former_ids.is_empty() {
        return Ok(());
    }
    let processes = state.processes();
    let runtime = trireme_machine::runtime()?;
    containerd.namespace = None;
    // Different flags make the next `up` restart it if this one is interrupted.
    containerd.arguments.push(format!("--address={}", state.socket(n).display()));
    let names = [format!("kubelet-{n}"), name.clone()];
    processes.stop(&names)?;
    // containerd uses the first file by name.
    let placeholder = cni.join("00-none.conflist");
    fs::write(&placeholder, NO_NETWORK)?;
    let result = start_isolated(&containerd, state)
        .and_then(|()| runtime.block_on(ready::wait(&containerd, &[&name], &processes, READY_TIMEOUT)))
        .and_then(|()| cri::remove_pods(&state.socket(n)));
    processes.stop(&names)?;
    fs::remove_file(&placeholder)?;
    result?;
    for id in former_ids {
        removal::remove_or_warn(&Record::pod_addresses(state, n, &id))?;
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
        state.processes().start(containerd)
    };
    std::thread::scope(|scope| scope.spawn(start).join()).map_err(|_| anyhow!("thread panicked"))?
}
