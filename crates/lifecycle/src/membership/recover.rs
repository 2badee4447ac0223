//! Makes this machine the whole control plane, after most of the others were lost. It needs no running agent or store.

use std::{
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use trireme_cluster::Member;
use trireme_machine::{
    host,
    removal::{self, Record},
    state::{self, LocalCluster, StateDir, generation::Successor, lock},
};

use super::{
    forget,
    store::Store,
    survey::{self, Own, Quorum},
};
use crate::{Progress, admin::AdminClient, backup::source, converge};

/// How long the other machines get to show that they have a quorum.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(8);
/// What the operator has to confirm.
pub const CONSEQUENCES: &str = "The other machines may only be cut off from this one, and still be accepting writes. As soon \
    as they reach this machine, they stop with their Pods, and every write that this machine has not received is lost. They \
    keep their data, and can join again.";
/// The refusal on a machine whose join was interrupted.
pub const NO_DATA: &str = "this machine has not received the cluster's data; recover on another machine, or restore a \
    backup. To add this one to that cluster, run `trireme down` here, move the state directory aside, and join again";

/// Prepares a store's data directory from a snapshot, and raises its revision by the given amount.
pub type WriteSeed = fn(&mut File, i64, &Path) -> anyhow::Result<()>;

/// Recovers the cluster, and returns this machine's part of it. If it is interrupted, it can be repeated.
pub fn run(
    state: &StateDir,
    address: Option<Ipv4Addr>,
    is_confirmed: bool,
    write_seed: WriteSeed,
    progress: &Progress,
) -> anyhow::Result<LocalCluster> {
    let no_member = || format!("{} is not part of a control plane with several machines", state.root().display());
    let confirm = || {
        ensure!(is_confirmed, "{CONSEQUENCES}\nIf they are lost for good, add --yes");
        progress.warn(CONSEQUENCES);
        Ok(())
    };
    let lock = lock::acquire(state.root())?;
    let mut cluster = state.cluster()?.with_context(no_member)?;
    let runtime = trireme_machine::runtime()?;
    if let Some(previous) = cluster.member.clone() {
        let address = choose_address(state, &previous, address)?;
        let (members, elsewhere) = runtime.block_on(async {
            let local = Store::of_machine(state, Ipv4Addr::LOCALHOST)?;
            anyhow::Ok(tokio::join!(local.members(), survey::find_quorum(state, SURVEY_TIMEOUT)))
        })?;
        let members = members.ok().map(|members| members.len());
        let is_done = members == Some(1) && previous.has_recovered && address == previous.address;
        if !is_done {
            check(&Own::read(state, &previous)?, address, members, elsewhere?.as_ref(), state.successor()?.as_ref())?;
            let data = converge::store_data_dir(state, &state.spec()?.unwrap_or_default(), "store-1");
            ensure!(cluster.was_up || converge::store_member_id(&data).is_some(), NO_DATA);
            confirm()?;
            let mut member = previous.clone();
            member.address = address;
            member.has_recovered = true;
            member.peers.clear();
            cluster.member = Some(member);
            let kept = replace_store(state, &data, &cluster, &previous, write_seed)?;
            progress.line(&format!("The previous data is in {}.", kept.display()));
        }
        if address != previous.address {
            progress.line(&format!(
                "The control plane moves to {address}. Nodes that did not join through api.address must join again."
            ));
        }
    } else {
        // The store of a single host needs no other members.
        state.successor()?.with_context(no_member)?;
        confirm()?;
        start_generation(state, &cluster.node_name(1), &[])?;
    }
    drop(lock);
    converge::apply_stored(state, progress)?;
    runtime.block_on(forget::others(&AdminClient::open(state)?, &cluster))?;
    Ok(cluster)
}

/// Refuses to start a new store at `address` if the cluster does not need one. `members` is the size of the machine's own
/// store, if that has a quorum.
pub fn check(
    own: &Own<'_>,
    address: Ipv4Addr,
    members: Option<usize>,
    elsewhere: Option<&Quorum>,
    successor: Option<&Successor>,
) -> anyhow::Result<()> {
    let quorum = match (members, elsewhere) {
        (Some(1), _) if address != own.address => return Ok(()),
        (Some(_), _) => bail!("the store has a quorum; `trireme remove` takes a lost machine out"),
        (None, None) => return Ok(()),
        (None, Some(quorum)) => quorum,
    };
    let advice = successor.map(Successor::explain).or_else(|| own.explain_exclusion(elsewhere));
    bail!(
        "{} has a quorum, so recovering here would create a second cluster: {}",
        quorum.witness,
        advice.as_deref().unwrap_or("this machine only has to run and reach it; see `trireme status`")
    )
}

fn choose_address(state: &StateDir, member: &Member, specified: Option<Ipv4Addr>) -> anyhow::Result<Ipv4Addr> {
    let detected = || match trireme_service::reachable_address(None, Ipv4Addr::UNSPECIFIED.into()) {
        Some(IpAddr::V4(address)) => Some(address),
        _ => None,
    };
    let address = specified.or(Some(member.address).filter(|it| host::has_address(*it))).or_else(detected);
    let address = address.with_context(|| format!("this machine no longer has {}; use --address", member.address))?;
    let spec = state.spec()?.unwrap_or_default();
    let is_in_pool = spec.network.load_balancer_pool.is_some_and(|pool| pool.contains(address));
    ensure!(
        host::has_address(address) && !address.is_loopback() && spec.api.address != Some(address) && !is_in_pool,
        "{address} is not this machine's own address on its network; specify that with --address"
    );
    Ok(address)
}

/// Seeds a new store from this machine's data, whether or not its member runs. Returns the directory that now has the
/// previous data.
fn replace_store(
    state: &StateDir,
    data: &Path,
    cluster: &LocalCluster,
    previous: &Member,
    write_seed: WriteSeed,
) -> anyhow::Result<PathBuf> {
    let processes = state.processes();
    let now = Timestamp::now();
    let new = data.with_extension("new");
    let kept = data.with_extension(format!("before-{}", now.as_second()));
    // An earlier run was interrupted between the two renames below.
    if !data.exists() && new.exists() {
        fs::rename(&new, data).with_context(|| new.display().to_string())?;
    }
    for name in ["apiserver", "store-1"].map(str::to_owned) {
        processes.hold(&name)?;
        processes.stop(&[name])?;
    }
    let seed = || {
        let (snapshot, _) = source::export(data)?;
        removal::remove_or_warn(&Record::recovered_store(data))?;
        write_seed(&mut File::open(&snapshot)?, source::revision_bump(now, now), &new)
    };
    seed().context("nothing was changed, and `trireme up` starts the old store again")?;

    // First, so that a new store never runs under the generation of the old one.
    start_generation(state, &previous.name, &previous.peers)?;
    // The members of the previous store must not take this one for theirs.
    converge::renew_store_token(state, cluster)?;
    state.write_cluster(cluster)?;
    if let Some(member) = cluster.member.as_ref().filter(|member| member.address != previous.address) {
        state::write_atomically(&state.join_address_file(), format!("{}\n", member.address).as_bytes())?;
    }
    let swapped = fs::rename(data, &kept).and_then(|()| fs::rename(&new, data));
    swapped.with_context(|| format!("failed to replace {}; run this command again", data.display()))?;
    Ok(kept)
}

/// Supersedes every generation that the machine `name` has met.
fn start_generation(state: &StateDir, name: &str, peers: &[Ipv4Addr]) -> anyhow::Result<()> {
    let (latest, successor) = state.successor()?.map(|it| (it.generation, it.address)).unzip();
    let latest = latest.unwrap_or(state.history()?.generation);
    let known = state.processes().known_servers().into_values().map(|server| server.address).chain(successor);
    let api_port = state.port("apiserver")?;
    let left_behind = known.chain(peers.iter().copied()).map(|address| SocketAddrV4::new(address, api_port));
    state.enter_generation(latest.next(&format!("`trireme recover` on {name}"), Timestamp::now()), left_behind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_here_or_elsewhere_prevents_a_recovery() {
        let address = Ipv4Addr::new(192, 0, 2, 1);
        let own = Own { name: "a", address, has_address: true, member_id: Some(1) };
        let quorum = Quorum { witness: Ipv4Addr::new(192, 0, 2, 2), members: [(address, 1)].into() };
        let here = check(&own, address, Some(3), None, None).unwrap_err();
        assert!(here.to_string().contains("the store has a quorum"), "{here}");
        let elsewhere = check(&own, address, None, Some(&quorum), None).unwrap_err();
        assert!(elsewhere.to_string().contains("would create a second cluster"), "{elsewhere}");
        check(&own, address, None, None, None).unwrap();
    }

    #[test]
    fn a_superseded_machine_neither_starts_nor_recovers_without_confirmation() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        state.write_cluster(&LocalCluster::new(state.id(), [10, 200, 0], 1, [(1, true)].into())).unwrap();
        converge::check_directory(&state).unwrap();
        let newer = state.history().unwrap().generation.next("`trireme restore`", Timestamp::now());
        state.record_successor(newer, Ipv4Addr::new(192, 0, 2, 2)).unwrap();
        assert!(converge::check_directory(&state).unwrap_err().is::<converge::Superseded>());
        let write_seed: WriteSeed = |_, _, _| Ok(());
        let error = run(&state, None, false, write_seed, &Progress::silent()).map(drop).unwrap_err();
        assert!(error.to_string().contains("add --yes"), "{error}");
    }
}
