//! Tests that `docker-compose.yml` gives the control plane the same flags as [`Plan`] does. Nodes are started by the
//! same code in both.

use std::{collections::BTreeSet, path::PathBuf};

use trireme_pki::Pki;

use super::{
    options::options,
    ports::Ports,
    services::{Plan, port_names},
};
use crate::state::{LocalCluster, StateDir};

const COMPOSE_FILE: &str = include_str!("../../../docker-compose.yml");
/// Flags that differ in a container: addresses, paths and memory limits.
const CONTAINER_SPECIFIC: [&str; 27] = [
    "--advertise-address",
    "--advertise-client-urls",
    "--bind-address",
    "--cluster-cidr",
    "--data-dir",
    "--database-password-file",
    "--database-url",
    "--etcd-servers",
    "--health-bind-address",
    "--hostname-override",
    "--initial-advertise-peer-urls",
    "--initial-cluster",
    "--initial-cluster-token",
    "--instances-dir",
    "--jaeger-url",
    "--listen-client-urls",
    "--listen-metrics-urls",
    "--listen-peer-urls",
    "--load-balancer-interface",
    "--load-balancer-pool",
    "--nats-url",
    "--port",
    "--publish",
    "--quota-backend-bytes",
    "--resources-endpoint",
    "--resources-port",
    "--secure-port",
];

/// Selects the flags that must match.
fn comparable_flags(args: impl Iterator<Item = String>) -> BTreeSet<String> {
    let is_container_specific =
        |flag: &str| flag.split('=').next().is_some_and(|name| CONTAINER_SPECIFIC.contains(&name));
    args.filter(|arg| arg.starts_with("--") && !is_container_specific(arg)).collect()
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// The flags of a service in the Compose file. Its section ends at the first line indented no further than its heading.
fn compose_flags(heading: &str) -> BTreeSet<String> {
    let section = COMPOSE_FILE.lines().skip_while(|line| !line.starts_with(heading)).skip(1);
    let section = section.take_while(|line| line.is_empty() || indent(line) > indent(heading));
    comparable_flags(section.map(|line| line.trim_start().trim_start_matches("- ").replace("$$HOSTNAME", "store-1")))
}

#[test]
fn services_have_the_same_flags_under_compose() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let state = StateDir::open(directory.path())?;
    let cluster = LocalCluster {
        version: 1,
        id: state.id(),
        network: [10, 200, 1],
        store_members: 3,
        nodes: [(1, true)].into(),
        was_up: false,
    };
    let options = options(&[]);
    let ports = Ports::choose(&state, &port_names(3, 1, std::iter::once(1)), &cluster.nodes, &options)?;
    let pki = Pki::open(&state.pki_dir())?;
    let plan = Plan {
        state: &state,
        cluster: &cluster,
        ports: &ports,
        pki: &pki,
        store: &super::StoreIdentity::open(&state, &cluster)?,
        binaries: PathBuf::new(),
        otlp: None,
        containerd: &options.containerd,
        has_nats: true,
        has_recorder: true,
    };
    let pki_dir = state.pki_dir().display().to_string();
    for (heading, process) in [
        ("x-store:", plan.store(1)?),
        ("  apiserver:", plan.apiserver()?),
        ("  scheduler:", plan.scheduler()?),
        ("  controllers:", plan.controllers(1)?),
        ("  dns:", plan.dns()?),
        ("  metrics-server:", plan.metrics_server()?),
        ("  cloud-controller:", plan.cloud_controller()?),
        ("  recorder:", plan.recorder()?),
    ] {
        let planned = comparable_flags(process.arguments.iter().map(|flag| flag.replace(&pki_dir, "/pki")));
        assert_eq!(compose_flags(heading), planned, "{heading}");
    }
    Ok(())
}
