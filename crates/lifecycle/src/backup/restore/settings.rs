//! The specification and the generation of a restored cluster.

use std::{
    net::{Ipv4Addr, SocketAddrV4, TcpListener},
    path::PathBuf,
};

use futures::future::join_all;
use jiff::Timestamp;
use trireme_cluster::Spec;
use trireme_machine::{
    host,
    process::probe::{self, CHECK_TIMEOUT},
    state::{StateDir, generation::Generation},
};

use super::Backup;
use crate::{backup::format::Manifest, converge};

const DEFAULT_API_PORT: u16 = 6443;

/// Writes them to a state directory that has the backup's keys, and returns the warnings.
pub(super) fn write<S>(
    state: &StateDir,
    backup: &Backup<S>,
    store_members: u8,
    is_copy: bool,
) -> anyhow::Result<Vec<String>> {
    let Backup { manifest, registry, .. } = backup;
    let mut notes = Vec::new();
    let whole = manifest.spec.as_ref().map(|spec| Spec::parse(&spec.to_string())).and_then(|spec| {
        spec.map_err(|error| notes.push(format!("the backup's specification cannot be used: {error:#}"))).ok()
    });
    let has_whole_spec = whole.is_some();
    let mut spec = whole.unwrap_or_else(|| partial_spec(manifest));

    let servers = Vec::from_iter(registry.servers.values().map(|it| SocketAddrV4::new(it.address, it.port)));
    let running = if is_copy { None } else { find_original(state, &spec, &servers)? };
    notes.extend(
        running.map(|address| format!("the original cluster is running at {address}, so this is a separate copy")),
    );
    if is_copy || running.is_some() {
        if spec.api.address.take().is_some() | spec.network.load_balancer_pool.take().is_some() {
            notes.push("a copy has no api.address and no network.loadBalancerPool".to_owned());
        }
        // Its backups would be mistaken for the original's.
        if spec.backup.destination.is_some() && spec.backup.schedule.take().is_some() {
            notes.push("a copy has no backup.schedule, because it has the original's backup.destination".to_owned());
        }
        state.enter_generation(Generation::of_copy("`trireme restore`", Timestamp::now()), [])?;
    } else {
        let others =
            Vec::from_iter(servers.iter().filter(|it| !host::has_address(*it.ip())).map(|it| it.ip().to_string()));
        notes.extend((!others.is_empty()).then(|| {
            format!(
                "this cluster replaces the original, whose machines ({}) stop with their Pods as soon as they reach it. \
                 They keep their data, and can join again. For a separate cluster, restore with --copy instead",
                others.join(", ")
            )
        }));
        state.enter_generation(registry.generation.next("`trireme restore`", Timestamp::now()), servers)?;
    }
    adapt_to_this_machine(&mut spec, &mut notes);

    let mut cluster = converge::restored_cluster(state, &spec, store_members, backup.network, manifest.pooled.clone())?;
    cluster.has_restored_spec = has_whole_spec;
    cluster.first_node = manifest.first_node.clone().filter(|name| manifest.files.volumes && name != "node-1");
    state.write_spec(&spec)?;
    state.write_cluster(&cluster)?;
    Ok(notes)
}

/// What the backups of 0.1.2 and earlier have of the specification.
fn partial_spec(manifest: &Manifest) -> Spec {
    let mut spec = Spec::default();
    let network = manifest.ranges.clone().unwrap_or_default();
    spec.network.pod_cidr = network.pod_cidr;
    spec.network.service_cidr = network.service_cidr;
    spec.network.load_balancer_pool = network.load_balancer_pool;
    spec.api.names.clone_from(&manifest.api_names);
    spec
}

/// An address at which the original cluster accepts writes. A restore on one of its own machines replaces it anyway,
/// because clients and nodes could not tell the two apart.
fn find_original(state: &StateDir, spec: &Spec, servers: &[SocketAddrV4]) -> anyhow::Result<Option<Ipv4Addr>> {
    let port = servers.first().map(SocketAddrV4::port).or(spec.api.port).unwrap_or(DEFAULT_API_PORT);
    let addresses = servers.iter().copied().chain(spec.api.address.map(|address| SocketAddrV4::new(address, port)));
    let ca = state.pki_dir().join("ca.crt");
    let check = async |address: SocketAddrV4| {
        probe::is_api_server_ready(address, &ca, CHECK_TIMEOUT).await.then_some(*address.ip())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let running = Vec::from_iter(runtime.block_on(join_all(addresses.map(check))).into_iter().flatten());
    Ok(running.first().copied().filter(|_| !takes_a_place(servers, &running, host::has_address)))
}

/// Whether this machine has the address of one of the original's servers that is not running.
fn takes_a_place(servers: &[SocketAddrV4], running: &[Ipv4Addr], has_address: impl Fn(Ipv4Addr) -> bool) -> bool {
    servers.iter().any(|server| has_address(*server.ip()) && !running.contains(server.ip()))
}

/// Drops the settings that describe the original's machine and do not fit this one.
fn adapt_to_this_machine(spec: &mut Spec, notes: &mut Vec<String>) {
    spec.store_members = None;
    spec.set.retain(|setting| (setting.service.as_str(), setting.flag.as_str()) != ("store", "data-dir"));
    let directories: [(&str, &mut Option<PathBuf>); 3] = [
        ("images", &mut spec.images),
        ("manifests", &mut spec.manifests),
        ("gatewayApiCrds", &mut spec.gateway_api_crds),
    ];
    for (field, directory) in directories {
        let missing = directory.take_if(|directory| !directory.exists());
        notes.extend(missing.map(|path| format!("{field} is not restored, because {} does not exist", path.display())));
    }
    for (field, port) in [("api.port", &mut spec.api.port), ("registry", &mut spec.registry)] {
        let taken = port.take_if(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_err());
        notes.extend(taken.map(|port| format!("{field} is not restored, because port {port} is in use")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_machine_of_a_stopped_server_replaces_a_running_original() {
        let running = Ipv4Addr::new(192, 0, 2, 1);
        let stopped = Ipv4Addr::new(192, 0, 2, 2);
        let servers = [running, stopped].map(|address| SocketAddrV4::new(address, DEFAULT_API_PORT));
        let replaces = |own: Ipv4Addr| takes_a_place(&servers, &[running], |address| address == own);
        assert!(replaces(stopped));
        assert!(!replaces(running), "a restore beside a running server is a copy");
        assert!(!replaces(Ipv4Addr::new(192, 0, 2, 3)), "a restore on another machine is a copy");
    }

    #[test]
    fn only_the_settings_of_the_original_machine_are_dropped() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let text = format!(
            "{{version: 1, storeMembers: 3, images: /absent, manifests: /, api: {{port: {}, address: 192.0.2.100}}, \
             set: [store.data-dir=/disk, kubelet.max-pods=7]}}",
            listener.local_addr().unwrap().port()
        );
        let mut spec = Spec::parse(&text).unwrap();
        let mut notes = Vec::new();
        adapt_to_this_machine(&mut spec, &mut notes);
        let expected = "{version: 1, manifests: /, api: {address: 192.0.2.100}, set: [kubelet.max-pods=7]}";
        assert_eq!(spec, Spec::parse(expected).unwrap());
        assert!(notes[0].starts_with("images is not") && notes[1].starts_with("api.port is not"), "{notes:?}");
    }

    #[test]
    fn a_copy_has_no_virtual_address_and_no_schedule_and_stops_no_machine() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let original = serde_json::json!({
            "version": 1,
            "api": {"address": "192.0.2.100"},
            "network": {"loadBalancerPool": "192.0.2.200/29"},
            "backup": {"schedule": "@daily", "destination": "/backups"},
        });
        let manifest = Manifest { spec: Some(original), ..Manifest::default() };
        let network = Some([10, 200, 0]);
        let backup = Backup { manifest, seed: (), revision: 2, network, registry: Default::default(), archive: None };
        write(&state, &backup, 1, true).unwrap();
        let expected = Spec::parse("{version: 1, backup: {destination: /backups}}").unwrap();
        assert_eq!(state.spec().unwrap(), Some(expected));
        assert!(!state.history().unwrap().generation.supersedes(&backup.registry.generation));
    }
}
