//! The names of the files that any release has created in a state directory, as regular expressions.
//!
//! The cluster's own records supply the names that vary, such as those of its nodes and backups. A file that is missing
//! here survives `trireme delete`, and then fails the test `foreign_files`.

use std::fs;

use serde::Deserialize;
use trireme_cluster::COMPONENTS;

use super::record::{Kind, Rule};
use crate::{
    multicall,
    state::{self, LocalCluster, StateDir, gitignore, supplied},
};

const UUID: &str = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";
/// The UID of a static Pod is a hash.
const POD_UID: &str = "[0-9a-f-]{32,64}";
/// The identities that have a certificate and a key, apart from the CAs, the store's members and the kubelets.
const IDENTITIES: &str = "apiserver|apiserver-(store|kubelet)-client|front-proxy-client|bus|bus-route|operator|\
    machine-operator|scheduler|controllers|proxy|network|dns|local-path|metrics-server|cloud-controller|recorder|\
    simulator|(metrics-server|recorder|console)-serving";

fn rule(pattern: &str, kind: Kind) -> Rule {
    Rule { pattern: pattern.to_owned(), kind }
}

fn file(pattern: &str) -> Rule {
    rule(pattern, Kind::File)
}

fn tree(pattern: &str) -> Rule {
    rule(pattern, Kind::Tree)
}

fn directory(pattern: &str, rules: impl Into<Vec<Rule>>) -> Rule {
    rule(pattern, Kind::Directory(rules.into()))
}

/// The entries of a state directory, in the order of their removal. A record follows the files that it names.
pub(super) fn cluster(state: &StateDir) -> Vec<Rule> {
    // A cluster with a damaged record can be deleted too. The files that only the record names are then kept.
    let cluster = state.cluster().ok().flatten();
    let nodes = node_names(cluster.as_ref());
    let components = Vec::from_iter(COMPONENTS.iter().map(|component| component.name)).join("|");
    let processes = format!("agent|({components})(-[0-9]+)?");
    let supplied = supplied::keys(&state.pki_dir());

    let mut rules = vec![
        directory(
            "nodes",
            [
                rule("[0-9]{1,3}", node()),
                // What a pool's deleted nodes have left.
                rule(".+-(disks|files)", node()),
                rule(".+-volumes", volumes()),
            ],
        ),
        directory("data", data(state)),
        directory("loaded-images", [file(r"[0-9]{20}-[0-9a-f]{16}\.tar|first-seen\.(json|new)|incoming|lock")]),
        directory("logs", [logs(&processes)]),
        directory("pids", [pid_files(&processes), file(r"agent\.(plan|status|sock)")]),
        directory("instances", [file(&format!(r"({nodes})\.(json|new)"))]),
        directory("pki", pki(&nodes, &supplied)),
    ];
    if state.root().join("postgres/url").exists() {
        rules.push(directory("postgres", [file(r"password(\.new)?"), file(r"url(\.new)?")]));
    } else {
        rules.push(directory("postgres", []));
    }

    // These names are common, so the content decides.
    if cluster.is_some_and(|cluster| has_own_resolv_conf(state, &cluster)) {
        rules.push(file(r"resolv\.conf"));
    }
    if fs::symlink_metadata(state.root().join("lock")).is_ok_and(|lock| lock.len() == 0) {
        rules.push(file("lock"));
    }
    let keeps_credentials = state.kubeconfig().exists() || !supplied.is_empty();
    if !keeps_credentials && gitignore::is_own(state.root()) {
        rules.push(file(r"\.gitignore"));
    }

    let services = multicall::SERVICES.join("|");
    rules.extend([
        file(r"(generation|successor|servers|changes|cluster|node|ports|store)\.(json|new)|servers\.version"),
        file(r"docker-login\.(json|new)|pods-resolv\.(conf|new)"),
        file(r"(join-address|options)(\.new)?"),
        directory("rootless", rootless()),
        directory("libexec", [rule(&format!(r"({services})(\.new)?"), Kind::Link)]),
        file(r"instance\.(json|new)"),
    ]);
    rules
}

fn node_names(cluster: Option<&LocalCluster>) -> String {
    // `down --node` keeps the files of a node that is no longer recorded.
    let mut names = vec!["node-[0-9]+".to_owned()];
    if let Some(cluster) = cluster {
        names.extend(cluster.nodes.keys().map(|n| regex::escape(&cluster.node_name(*n))));
    }
    names.join("|")
}

/// Releases before 0.1.5 gave the kubelets a file of this name.
fn has_own_resolv_conf(state: &StateDir, cluster: &LocalCluster) -> bool {
    let relay = format!("nameserver {}", cluster.host_address());
    let text = fs::read_to_string(state.root().join("resolv.conf"));
    text.is_ok_and(|text| text.lines().any(|line| line == relay))
}

fn logs(processes: &str) -> Rule {
    file(&format!(r"({processes})\.log(\.[12])?"))
}

fn pid_files(processes: &str) -> Rule {
    file(&format!(r"({processes})\.(json|down|new)|lock"))
}

fn rootless() -> Vec<Rule> {
    vec![
        directory("logs", [logs("rootlesskit")]),
        file(r"ports\.(json|new)"),
        tree("scratch"),
        directory("host", [file(r"(resolv\.conf|resolv|hosts|address|routes)(\.new)?")]),
        directory(
            "pids",
            [pid_files("rootlesskit"), file(r"holder\.(pid|new)|tunnel\.sock"), rule("scratch", Kind::Link)],
        ),
    ]
}

fn pki(nodes: &str, supplied: &[&str]) -> Vec<Rule> {
    let stems = format!("(store-|front-proxy-)?ca|{IDENTITIES}|store-store-[0-9]+|kubelet-({nodes})(-server)?");

    let mut rules = Vec::from_iter(supplied.iter().map(|name| rule(&regex::escape(name), Kind::Foreign)));
    rules.extend([
        file(&format!(r"({stems})\.(crt|key|pem|kubeconfig|new)")),
        file(r"sa\.(key|pub)|encryption\.yaml|tokens\.csv|database-password|rotation|ca-cross\.crt|pending\.json"),
        file(r"nats(-cluster)?\.conf|audit-policy\.yaml|audit-webhook\.kubeconfig|lock"),
        file(&regex::escape(supplied::FILE)),
    ]);
    rules
}

fn data(state: &StateDir) -> Vec<Rule> {
    vec![
        // A recovery keeps the previous store beside the new one.
        rule(r"store-[0-9]+(\.new|\.before-[0-9]+)?", store()),
        directory("recorder", [file(r"recorder\.db(-wal|-shm|-journal)?")]),
        directory("cloud-controller", [file(r"cloud-controller\.db(-wal|-shm|-journal)?")]),
        directory("backups", scheduled_backups(state)),
        directory("agent", [tree("scratch"), file(r"backups\.(json|new)")]),
    ]
}

/// The data directory of a store member.
pub(super) fn store() -> Kind {
    Kind::Directory(vec![
        directory("wal", [file(r"[0-9a-f]{16}\.(wal|tmp)(\.[a-z]+)?")]),
        directory("snap", [file(r"[0-9a-f]{16}-[0-9a-f]{16}\.snap(\.broken)?|[0-9]+\.tmp")]),
        file(r"(member|joining|restore\.seed)(\.tmp)?|lock"),
    ])
}

/// The backups of this cluster's own schedule. The directory may also have a user's, or another cluster's.
fn scheduled_backups(state: &StateDir) -> Vec<Rule> {
    #[derive(Deserialize)]
    struct Schedule {
        series: String,
        #[serde(default)]
        written: Vec<String>,
    }

    let Ok(Some(schedule)) = state::read_json::<Schedule>(&state.data_dir("agent").join("backups.json")) else {
        return Vec::new();
    };
    let mut names = Vec::from_iter(schedule.written.iter().map(|name| regex::escape(name)));
    names.push(format!(r"trireme-[0-9]{{8}}T[0-9]{{6}}Z-{}\.backup", regex::escape(&schedule.series)));

    let names = names.join("|");
    vec![rule(&names, Kind::Backup), file(&format!(r"({names})\..*\.partial"))]
}

/// The directory of a node. Its static Pods in `manifests` are the user's.
pub(super) fn node() -> Kind {
    Kind::Directory(vec![
        rule("local-path", volumes()),
        directory("kubelet", kubelet()),
        directory(
            "containerd",
            [
                directory("root", [tree(r"io\.containerd\..+|tmpmounts"), file(r"trireme-checked\.(json|new)")]),
                tree("imported|overlay-probe"),
                file(r"config(-[0-9a-f]{6})?\.(toml|new)|supplied\.(json|new)"),
            ],
        ),
        directory("pod-logs", [tree(&format!(".+_.+_{POD_UID}"))]),
        directory("container-logs", [rule(r".+-[0-9a-f]{64}\.log", Kind::Link)]),
        directory("ipam", [tree("trireme(-[0-9a-f]{6})?")]),
        directory("cni", [file(r"(10-trireme(-[0-9a-f]{6})?|00-none)\.conflist")]),
        directory("cni-bin", [rule(".+", Kind::Binary)]),
        // The DaemonSet of another Pod network fills it.
        tree(r"net\.d"),
        directory("manifests", []),
    ])
}

fn volumes() -> Kind {
    Kind::Directory(vec![rule(&format!("pvc-{UUID}"), Kind::Volume)])
}

/// A kubelet's root directory. Its `config.json` and its profiles in `seccomp` are the user's.
fn kubelet() -> Vec<Rule> {
    vec![
        directory("pods", [tree(POD_UID)]),
        tree("plugins|plugins_registry|device-plugins|pod-resources|image_manager"),
        directory("pki", [file(r"kubelet(-(client|server)-.+\.pem|\.crt|\.key)")]),
        file(r"(device-resources|dra-claims)\.json"),
    ]
}
