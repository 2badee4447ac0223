//! `docker-compose.yml` and the Helm chart must give the control plane the flags that the planner does.

use std::collections::BTreeSet;

use crate::machines::{host, spec};

const COMPOSE_FILE: &str = include_str!("../../../../docker-compose.yml");
/// Flags that differ in a container: addresses, paths, memory limits, and what needs the host's agent.
const CONTAINER_SPECIFIC: [&str; 34] = [
    "--advertise-address",
    "--advertise-client-urls",
    "--agent-socket",
    "--bind-address",
    "--cluster-cidr",
    "--data-dir",
    "--database-password-file",
    "--database-url",
    "--etcd-servers",
    "--health-bind-address",
    "--host-address",
    "--hostname-override",
    "--hosts-file",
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
    "--metrics-advertise-address",
    "--nats-url",
    "--node-pools",
    "--port",
    "--publish",
    "--quota-backend-bytes",
    "--resources-endpoint",
    "--resources-port",
    "--secure-port",
    "--started-marker",
    "--store-metrics-addresses",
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

fn planned_flags(process: &str) -> BTreeSet<String> {
    let spec = spec("storeMembers: 3");
    let processes = trireme_cluster::plan(&spec, &host(&spec)).unwrap().processes;
    let process = processes.into_iter().find(|planned| planned.name == process).unwrap();
    comparable_flags(process.arguments.iter().map(|flag| flag.replace("/state/pki", "/pki")))
}

#[test]
fn services_have_the_same_flags_under_compose() {
    assert_eq!(compose_flags("x-store:"), planned_flags("store-1"));
    for service in ["apiserver", "scheduler", "controllers", "dns", "metrics-server", "cloud-controller", "recorder"] {
        let mut flags = compose_flags(&format!("  {service}:"));
        // Unless the variable is set, this flag has its default value.
        flags.remove("--enable-faults=${TRIREME_FAULTS:-false}");
        assert_eq!(flags, planned_flags(service), "{service}");
    }
}

/// The chart adds flags of its own, and takes some values from `values.yaml`.
#[test]
fn the_chart_has_every_planned_flag() {
    macro_rules! template {
        ($name:literal) => {
            include_str!(concat!("../../../../helm/trireme/templates/", $name))
        };
    }
    /// Flags that the chart leaves out, because they have their default values.
    const DEFAULTS: [&str; 3] = [
        "--audit-webhook-mode=batch",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        "--use-service-account-credentials=true",
    ];
    for (process, template) in [
        ("store-1", template!("store.yaml")),
        ("apiserver", template!("apiserver.yaml")),
        ("scheduler", template!("scheduler.yaml")),
        ("controllers", template!("controllers.yaml")),
        ("cloud-controller", template!("cloud-controller.yaml")),
        ("recorder", template!("recorder.yaml")),
    ] {
        let text = format!("{template}{}", template!("_flags.tpl")).replace("/trireme/pki", "/pki");
        let text = text.replace("$(POD_NAME)", "store-1");
        for flag in planned_flags(process).iter().filter(|flag| !DEFAULTS.contains(&flag.as_str())) {
            let matches = |line: &str| match line.split_once("{{") {
                Some((literal, _)) => literal.contains('=') && flag.starts_with(literal),
                None => line == flag,
            };
            assert!(text.lines().filter_map(|line| line.trim().strip_prefix("- ")).any(matches), "{process}: {flag}");
        }
    }
}
