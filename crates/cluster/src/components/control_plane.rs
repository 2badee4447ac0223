//! The flags of the control plane's processes.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::Context as _;
use trireme_pki::{CaName, Identity, Usage};

use super::{node::cluster_dns, store_port_name};
use crate::{
    Member, ReadinessCheck, Role, bus, pki,
    planner::{Builder, apiserver_identity},
    spec::{CLUSTER_DOMAIN, bridge_ipv6},
};

const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;
const SERVING: [&str; 2] = ["tls-cert-file", "tls-private-key-file"];
const KUBELET_CLIENT: [&str; 2] = ["kubelet-client-certificate", "kubelet-client-key"];

pub(super) fn nats(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let port = b.port("nats")?;
    let members: Vec<_> = (1..=b.control_plane()?.store_peer_urls.len()).map(|n| format!("store-{n}")).collect();
    b.certificate(Identity::bus(&[]));
    let (mut name, mut text) =
        ("nats.conf", bus::configuration(&b.machine.pki, &format!("{LOOPBACK}:{port}"), &members));
    if let Some(member) = &b.control_plane()?.member {
        let identity = Identity::bus(&[member.address.to_string()]);
        let identity = Identity { file: "bus-route".to_owned(), usage: Usage::Both, ..identity };
        // Another name restarts the server, which a reload cannot make part of a cluster.
        name = "nats-cluster.conf";
        text += &bus::routes(&b.machine.pki, &identity, member, b.port("nats-route")?);
        b.certificate(identity);
    }
    let file = b.file(b.pki_file(name), text);
    b.run_installed("nats-server");
    b.path("config", file);
    Ok(ReadinessCheck::Tcp(port))
}

/// Connects to the bus, if there is one.
fn connect_to_bus(b: &mut Builder<'_>, identity: Identity) -> anyhow::Result<()> {
    if b.machine.runs("nats") {
        b.flag("nats-url", format!("tls://{LOOPBACK}:{}", b.assigned_port("nats")?));
        b.ca("nats-ca-file", CaName::Store);
        b.certificate_flags(["nats-cert-file", "nats-key-file"], identity);
    }
    Ok(())
}

pub(super) fn store(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let (host, name) = (b.control_plane()?, b.process.name.clone());
    let (client, peer, health) = (b.port("store")?, b.port("store-peer")?, b.port("store-health")?);
    let identity = Identity::store_member(&name, &Vec::from_iter(host.member.iter().map(|m| m.address.to_string())));
    b.path("data-dir", b.machine.root.join("data").join(&name));
    if let Some(member) = &host.member {
        store_across_machines(b, member, client, peer);
    } else {
        let members: Vec<_> = host.store_peer_urls.iter().zip(1..).map(|(url, n)| format!("store-{n}={url}")).collect();
        // Nothing dials a single member, so it can listen on a port other than the advertised one.
        let advertised = host.store_peer_urls.get(usize::from(b.n) - 1).context("store.json lacks a member")?;
        b.flag("name", &name);
        b.flag("listen-client-urls", format!("https://{LOOPBACK}:{client}"));
        b.flag("advertise-client-urls", format!("https://{LOOPBACK}:{client}"));
        b.flag("listen-peer-urls", format!("https://{LOOPBACK}:{peer}"));
        b.flag("initial-advertise-peer-urls", advertised);
        b.flag("initial-cluster", members.join(","));
    }
    b.flag("initial-cluster-token", &host.store_token);
    b.certificate_flags(["cert-file", "key-file"], identity.clone());
    b.ca("trusted-ca-file", CaName::Store);
    b.flag("client-cert-auth", true);
    b.certificate_flags(["peer-cert-file", "peer-key-file"], identity.clone());
    b.ca("peer-trusted-ca-file", CaName::Store);
    b.flag("listen-metrics-urls", format!("http://{LOOPBACK}:{health}"));
    connect_to_bus(b, identity)?;
    Ok(ReadinessCheck::Http(LOOPBACK, health))
}

/// The membership is in the store's log, so these flags stay the same when other machines join or leave.
fn store_across_machines(b: &mut Builder<'_>, member: &Member, client: u16, peer: u16) {
    let (name, address) = (if member.has_joined { member.name.as_str() } else { "store-1" }, member.address);
    let others: String = member.peers.iter().map(|other| format!(",{other}=https://{other}:{peer}")).collect();
    b.flag("name", name);
    b.flag("listen-client-urls", format!("https://{LOOPBACK}:{client},https://{address}:{client}"));
    b.flag("advertise-client-urls", format!("https://{address}:{client}"));
    b.flag("listen-peer-urls", format!("https://{address}:{peer}"));
    b.flag("initial-advertise-peer-urls", format!("https://{address}:{peer}"));
    b.flag("initial-cluster", format!("{name}=https://{address}:{peer}{others}"));
    b.flag("initial-cluster-state", if member.has_recovered { "new" } else { "existing" });
}

pub(super) fn apiserver(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let (host, port, [_, services]) = (b.control_plane()?, b.port("apiserver")?, b.spec.network.ranges()?);
    let store_url = |n| Ok(format!("https://{LOOPBACK}:{}", b.assigned_port(&store_port_name("store", n))?));
    let stores = (1..=u8::MAX).take(host.store_peer_urls.len()).map(store_url).collect::<anyhow::Result<Vec<_>>>()?;
    b.flag("etcd-servers", stores.join(","));
    b.ca("etcd-cafile", CaName::Store);
    b.certificate_flags(["etcd-certfile", "etcd-keyfile"], Identity::apiserver_store_client());
    // The IPv6 wildcard accepts both families.
    b.flag("bind-address", if b.spec.network.prefers_ipv6() { "::" } else { "0.0.0.0" });
    b.flag("secure-port", port);
    b.flag("resources-port", b.port("resources")?);
    b.flag("advertise-address", host.service_endpoint(&b.spec.network));
    b.certificate_flags(SERVING, apiserver_identity(b.spec, host)?);
    b.ca("client-ca-file", CaName::Cluster);
    b.path("token-auth-file", b.pki_file("tokens.csv"));
    b.path("service-account-key-file", b.pki_file("sa.pub"));
    b.path("service-account-signing-key-file", b.pki_file("sa.key"));
    b.flag("service-account-issuer", format!("https://kubernetes.default.svc.{CLUSTER_DOMAIN}"));
    b.flag("service-cluster-ip-range", services);
    b.flags(&[
        "--authorization-mode=Node,RBAC",
        "--enable-bootstrap-token-auth",
        "--kubelet-preferred-address-types=InternalIP,Hostname",
    ]);
    b.certificate_flags(KUBELET_CLIENT, Identity::apiserver_kubelet_client());
    b.ca("kubelet-certificate-authority", CaName::Cluster);
    b.certificate_flags(["proxy-client-cert-file", "proxy-client-key-file"], Identity::front_proxy_client());
    trust_front_proxy(b);
    b.flags(&[
        "--requestheader-username-headers=X-Remote-User",
        "--requestheader-uid-headers=X-Remote-Uid",
        "--requestheader-group-headers=X-Remote-Group",
        "--requestheader-extra-headers-prefix=X-Remote-Extra-",
    ]);
    b.path("encryption-provider-config", b.pki_file("encryption.yaml"));
    connect_to_bus(b, Identity::apiserver_store_client())?;
    if b.spec.simulated_nodes > 0 {
        b.flags(&["--enable-simulated-nodes"]);
    }
    if b.machine.runs("recorder") {
        b.path("audit-policy-file", b.pki_file("audit-policy.yaml"));
        b.path("audit-webhook-config-file", b.pki_file("audit-webhook.kubeconfig"));
        // A reset must be audited. Without the recorder, the API groups are also exactly those of Kubernetes.
        b.flags(&["--enable-checkpoints"]);
        // Audit events are batched, so no request waits.
        b.flags(&[
            "--enable-change-feed",
            "--audit-webhook-mode=batch",
            "--audit-webhook-batch-max-wait=1s",
            "--audit-webhook-batch-throttle-enable=false",
            "--audit-webhook-initial-backoff=5s",
        ]);
    }
    Ok(ReadinessCheck::Https(port, pki::ca_file(&b.machine.pki, CaName::Cluster)))
}

fn trust_front_proxy(b: &mut Builder<'_>) {
    b.ca("requestheader-client-ca-file", CaName::FrontProxy);
    b.flag("requestheader-allowed-names", Identity::front_proxy_client().common_name);
}

pub(super) fn relay(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let (host, port) = (b.control_plane()?, b.port("relay")?);
    b.process.binary = b.machine.binary.clone();
    b.flags(&["relay"]);
    b.flags(&host.relay_flags);
    b.machine.nodes.values().flat_map(|node| &node.namespace).for_each(|namespace| b.flag("namespace", namespace));
    b.flag("bridge-address", host.bridge_address);
    b.flag("health-port", port);
    Ok(ReadinessCheck::Tcp(port))
}

pub(super) fn controllers(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let [pods, _] = b.spec.network.ranges()?;
    b.connect(Identity::controllers())?;
    b.flag("use-service-account-credentials", true);
    b.flag("allocate-node-cidrs", true);
    b.flag("cluster-cidr", pods);
    b.flag("node-monitor-grace-period", "40s");
    b.ca("root-ca-file", CaName::Cluster);
    b.path("service-account-private-key-file", b.pki_file("sa.key"));
    b.ca("cluster-signing-cert-file", CaName::Cluster);
    b.path("cluster-signing-key-file", b.pki_file("ca.key"));
    if advertise_metrics(b)? && b.n == 1 {
        let address = |n| Ok(format!("{LOOPBACK}:{}", b.assigned_port(&store_port_name("store-health", n))?));
        let members = (1..=u8::MAX).take(b.control_plane()?.store_peer_urls.len());
        b.flag("store-metrics-addresses", members.map(address).collect::<anyhow::Result<Vec<_>>>()?.join(","));
    }
    b.health("controllers")
}

pub(super) fn scheduler(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    b.connect(Identity::scheduler())?;
    advertise_metrics(b)?;
    if has_node_pools(b) {
        b.flag("node-pools", true);
    }
    b.health("scheduler")
}

pub(super) fn simulator(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    b.flags(&[b.spec.simulated_nodes]);
    b.flags(&["--mark-nodes"]);
    b.connect(Identity::simulator())?;
    b.health("simulator")
}

/// The nodes of pools run on the cloud-controller's host, each with its own containerd.
fn has_node_pools(b: &Builder<'_>) -> bool {
    let is_one_host = b.machine.control_plane().is_some_and(|host| host.member.is_none());
    is_one_host
        && !b.machine.nodes.is_empty()
        && b.machine.runs("cloud-controller")
        && !b.spec.is_disabled("containerd")
}

/// Lets monitoring Services find the process. Returns whether Pods can reach this machine: without nodes it has no
/// bridge.
fn advertise_metrics(b: &mut Builder<'_>) -> anyhow::Result<bool> {
    let host = b.control_plane()?;
    let is_reachable = host.member.is_some() || !b.machine.nodes.is_empty();
    if is_reachable {
        b.flag("metrics-advertise-address", host.service_endpoint(&b.spec.network));
    }
    Ok(is_reachable)
}

/// Listens on the address at which Pods reach the machine.
pub(super) fn dns(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let (name, address) = match &b.machine.role {
        // Not the hostname, which may change.
        Role::ControlPlane(host) if host.has_bridge() => ("host", host.service_endpoint(&b.spec.network)),
        _ => (b.node()?.name.as_str(), b.node()?.internal_ips(&b.spec.network)?[0]),
    };
    b.connect(Identity::dns())?;
    b.flag("hostname-override", name);
    b.flag("bind-address", address);
    b.flag("port", b.port("dns")?);
    b.flag("cluster-dns", cluster_dns(b)?);
    b.flag("cluster-domain", CLUSTER_DOMAIN);
    if b.machine.control_plane().is_some_and(|host| host.member.is_some()) {
        b.flags(&["--probe-peers"]);
    }
    // With several machines, each server would give another response.
    if let Some(host) = b.machine.control_plane().filter(|host| host.member.is_none()) {
        b.flag("hosts-file", "/etc/hosts");
        // Without root the bridge is not the host's, and that file has the name.
        if !b.machine.is_rootless {
            b.flag("host-address", b.spec.network.host_address(host.bridge_address));
        }
    }
    b.health("dns-health")
}

/// Listens on the bridge. With several machines it listens on loopback, so that each API server uses its own.
pub(super) fn metrics_server(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    b.connect(Identity::metrics_server())?;
    let host = b.control_plane()?;
    b.flag(
        "bind-address",
        if host.member.is_some() { IpAddr::V4(LOOPBACK) } else { host.service_endpoint(&b.spec.network) },
    );
    b.flag("secure-port", b.port("metrics-server")?);
    b.certificate_flags(SERVING, Identity::metrics_server_serving());
    b.ca("tls-ca-file", CaName::Cluster);
    b.ca("kubelet-certificate-authority", CaName::Cluster);
    b.certificate_flags(KUBELET_CLIENT, Identity::metrics_server());
    trust_front_proxy(b);
    b.health("metrics-server-health")
}

/// By default its load balancers use the upper half of the bridge's network, so clusters that run side by side never share an
/// address, and the routes disappear with the bridge.
pub(super) fn cloud_controller(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let host = b.control_plane()?;
    let [x, y, z, _] = host.bridge_address.octets();
    b.connect(Identity::cloud_controller())?;
    use_database(b)?;
    b.flag("cloud-provider", "local");
    let pool = b.spec.network.load_balancer_pool;
    let first = Ipv4Addr::new(x, y, z, 128);
    let [_, services] = b.spec.network.ranges()?;
    let pools = services.iter().map(|range| match range.addr() {
        IpAddr::V4(_) => pool.map_or_else(|| format!("{first}/25"), String::from),
        IpAddr::V6(_) => format!("{}/121", bridge_ipv6(first)),
    });
    b.flag("load-balancer-pool", Vec::from_iter(pools).join(","));
    // Any machine's may be the leader, so neither its files nor its routes can matter.
    if host.member.is_none() {
        b.path("instances-dir", b.machine.root.join("instances"));
    }
    if host.member.is_some() || pool.is_some() {
        b.flag("load-balancer-routes", false);
    }
    if has_node_pools(b) {
        b.path("agent-socket", b.machine.root.join("pids/agent.sock"));
    }
    b.health("cloud-controller")
}

/// Listens on loopback, where only the API server needs it, so that it also runs without nodes.
pub(super) fn recorder(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    b.connect(Identity::recorder())?;
    use_database(b)?;
    b.flag("bind-address", LOOPBACK);
    b.flag("secure-port", b.port("recorder")?);
    b.certificate_flags(SERVING, Identity::recorder_serving(&[LOOPBACK.to_string()]));
    b.ca("tls-ca-file", CaName::Cluster);
    trust_front_proxy(b);
    b.health("recorder-health")
}

/// It has no identity of its own.
pub(super) fn console(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    b.flag("listen-address", format!("{LOOPBACK}:{}", b.port("console")?));
    b.flag("server", format!("https://{LOOPBACK}:{}", b.assigned_port("apiserver")?));
    b.ca("certificate-authority", CaName::Cluster);
    b.certificate_flags(SERVING, Identity::console_serving());
    b.health("console-health")
}

fn use_database(b: &mut Builder<'_>) -> anyhow::Result<()> {
    let name = b.process.name.as_str();
    let flags = b.control_plane()?.database_flags.get(name).with_context(|| format!("{name} has no database"))?;
    b.flags(flags);
    Ok(())
}
