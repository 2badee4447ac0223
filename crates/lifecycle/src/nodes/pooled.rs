//! Starts and deletes the nodes of NodePools, for the cloud-controller. Each request can be repeated after a crash.

use std::{collections::BTreeMap, fs, ops::RangeInclusive, path::Path};

use anyhow::{Context as _, ensure};
use trireme_cluster::{Component, Scope};
use trireme_machine::{
    host, images,
    removal::{self, Record},
    state::{
        LocalCluster, PooledNode, StateDir, if_exists,
        lock::{self, Lock},
    },
    teardown,
};
use trireme_machinery::{names, quantity::Quantity};
use trireme_pki::Identity;

use crate::{
    Progress,
    converge::{self, READY_TIMEOUT, Startup},
    ready, specification, supervision,
};

/// Their numbers lie between those of `--nodes` and the addresses of load balancers.
const NUMBERS: RangeInclusive<u8> = 101..=126;
/// The memory that a node leaves to the host at least. It covers the kubelet's eviction threshold.
const HOST_MEMORY: i64 = 256 << 20;

fn cluster(state: &StateDir) -> anyhow::Result<LocalCluster> {
    state.cluster()?.context("the state directory holds no cluster")
}

/// Whether each node has been started, by name.
pub fn list(state: &StateDir) -> anyhow::Result<BTreeMap<String, bool>> {
    Ok(cluster(state)?.pooled.into_values().map(|node| (node.name, node.is_started)).collect())
}

/// Starts a node, unless it has been started.
pub fn create(state: &StateDir, node: PooledNode) -> anyhow::Result<()> {
    check(&node)?;
    let lock = lock::acquire(state.root())?;
    let n = record(state, node)?;
    let startup = replan(state, &lock)?;
    let mut cluster = startup.cluster.clone();
    if cluster.pooled.get(&n).context("the node was deleted")?.is_started {
        return Ok(());
    }
    let (processes, [kubelet, runtime]) =
        (state.processes(), ["kubelet", "containerd"].map(|name| format!("{name}-{n}")));
    // A Pod must not start before the images are there.
    processes.hold(&kubelet)?;
    submit(&startup, Some(n))?;
    let containerd = startup.planned.plan.processes.iter().find(|process| process.name == runtime);
    let ready = ready::wait(containerd.context("containerd is not planned")?, &[], &processes, READY_TIMEOUT);
    trireme_machine::runtime()?.block_on(ready)?;
    let (loaded, directory, socket) = (images::LoadedImages::new(state.root()), state.node_dir(n), state.socket(n));
    images::Catalog::open(&loaded, &startup.archives)?.import(&directory, &socket)?;
    loaded.sync(&directory, &socket)?;
    processes.release(&kubelet)?;
    cluster.pooled.entry(n).and_modify(|node| node.is_started = true);
    state.write_cluster(&cluster)
}

fn check(node: &PooledNode) -> anyhow::Result<()> {
    check_name(&node.name)?;
    let cpus = i64::try_from(std::thread::available_parallelism()?.get())?;
    let memory = i64::try_from(nix::sys::sysinfo::sysinfo()?.ram_total())? - HOST_MEMORY;
    for (name, amount) in &node.resources {
        let quantity = Quantity::parse(amount).with_context(|| format!("{name} {amount:?}"))?;
        match name.as_str() {
            "cpu" => {
                ensure!(quantity.milli_value() <= cpus * 1000, "a node cannot have {amount} CPUs: this host has {cpus}")
            }
            "memory" => ensure!(
                quantity.value() <= memory,
                "a node cannot have {amount} of memory: this host can offer {}Mi",
                memory >> 20
            ),
            _ => anyhow::bail!("unknown resource {name:?}"),
        }
    }
    Ok(())
}

/// A node's name becomes part of file names, so it must not lead to the files of another node.
fn check_name(name: &str) -> anyhow::Result<()> {
    ensure!(names::is_dns1123_subdomain(name).is_empty(), "{name:?} is not a node's name");
    let is_numbered = name.strip_prefix("node-").is_some_and(|number| number.parse::<u8>().is_ok());
    ensure!(!is_numbered && !name.ends_with("-server"), "the name {name} is reserved for the host's own nodes");
    Ok(())
}

/// Gives the node a number, unless it has one.
fn record(state: &StateDir, node: PooledNode) -> anyhow::Result<u8> {
    let mut cluster = cluster(state)?;
    if let Some(n) = cluster.pooled_number(&node.name) {
        return Ok(n);
    }
    let free = NUMBERS.into_iter().find(|n| !cluster.nodes.contains_key(n));
    let n = free.with_context(|| format!("this host runs at most {} nodes of pools", NUMBERS.len()))?;
    cluster.nodes.insert(n, false);
    cluster.pooled.insert(n, node);
    state.write_cluster(&cluster).map(|()| n)
}

/// Stops a node and deletes its files, unless there is none of that name.
pub fn delete(state: &StateDir, name: &str) -> anyhow::Result<()> {
    let lock = lock::acquire(state.root())?;
    let mut cluster = cluster(state)?;
    let Some(n) = cluster.pooled_number(name) else { return Ok(()) };
    super::stop(state, &cluster, n)?;
    host::remove_node(&cluster, n)?;
    remove_files(state, n, name)?;
    removal::remove_or_warn(&Record::runtime_state(state, n))?;
    cluster.nodes.remove(&n);
    cluster.pooled.remove(&n);
    state.write_cluster(&cluster)?;
    let startup = replan(state, &lock)?;
    submit(&startup, None)?;
    // An earlier release accepted a name whose files are another node's.
    let is_in_use = |stem: &String| startup.planned.plan.issued().any(|identity| identity.file == *stem);
    for stem in credential_stems(name).iter().filter(|stem| !is_in_use(stem)) {
        for extension in ["crt", "key", "kubeconfig"] {
            if_exists(&state.pki_dir().join(format!("{stem}.{extension}")), fs::remove_file)?;
        }
    }
    Ok(())
}

/// Deletes a stopped node's directory. What may hold the user's data is moved beside it instead.
fn remove_files(state: &StateDir, n: u8, name: &str) -> anyhow::Result<()> {
    let directory = &state.node_dir(n);
    let retain = |source: &Path, content: &str| {
        let target = directory.with_file_name(format!("{name}-{content}"));
        fs::rename(source, &target).with_context(|| format!("failed to move {}", source.display()))?;
        trireme_machine::notices::report(format_args!(
            "moved the remaining {content} of {name} to {}",
            target.display()
        ));
        anyhow::Ok(())
    };
    teardown::unmount_below(&teardown::own_mounts(directory))?;
    if teardown::has_mounts(directory)? {
        return retain(directory, "disks");
    }
    // Such as that of a PersistentVolume that was deleted with the reclaim policy Retain.
    let volumes = directory.join("local-path");
    if fs::read_dir(&volumes).is_ok_and(|mut entries| entries.next().is_some()) {
        retain(&volumes, "volumes")?;
    }

    // The next node with this number must not inherit them.
    if !removal::remove(&Record::node(state, n))?.is_empty() {
        retain(directory, "files")?;
    }
    Ok(())
}

/// The names of a node's own files in the directory of keys, without their extensions.
fn credential_stems(name: &str) -> [String; 2] {
    [Identity::kubelet(name).file, Identity::kubelet_server(name, &[]).file]
}

/// Plans the stored cluster, and creates its nodes' namespaces.
fn replan(state: &StateDir, lock: &Lock) -> anyhow::Result<Startup> {
    converge::replan(state, specification::stored(state)?, lock, &Progress::silent())
}

/// Adds the processes of a new node to the agent's plan, and restarts the relay, which listens in every node's namespace.
/// The other processes are left as they are.
fn submit(startup: &Startup, added: Option<u8>) -> anyhow::Result<()> {
    let (mut plan, processes) = (startup.planned.plan.clone(), startup.state.processes());
    let is_added = |name: &str| {
        let component = Component::of(name).filter(|component| component.scope == Scope::Node);
        component.zip(added).is_some_and(|(component, n)| component.process_name(n) == name)
    };
    plan.processes.retain(|process| process.name == "relay" || is_added(&process.name));
    // The node that had this number may have been held.
    let mut own = plan.processes.iter().filter(|it| is_added(&it.name) && !it.name.starts_with("kubelet"));
    own.try_for_each(|process| processes.release(&process.name))?;
    let mut others = startup.planned.previous.processes.clone();
    others.retain(|process| process.name != "relay" && !is_added(&process.name));
    others.iter_mut().for_each(|process| process.is_retained = true);
    plan.processes.splice(..0, others);
    plan.agent = startup.planned.previous.agent.clone();
    let revision = processes.submit(plan)?;
    supervision::wait_until_applied(&startup.state, revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_shares_files_with_another_node_is_rejected() {
        assert_eq!(credential_stems("a-server")[0], credential_stems("a")[1]);
        for name in ["node-1", "node-101", "node-1-server", "batch-x7k2p-server", "../ca", ""] {
            assert!(check_name(name).is_err(), "{name}");
        }
        for name in ["batch-x7k2p", "node-24567", "ca"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
    }
}
