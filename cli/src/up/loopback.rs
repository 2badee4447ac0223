//! Finds the services on the host's loopback interface that nodes and Pods depend on, and plans their [`crate::relay`].

use std::{
    collections::BTreeSet,
    env, fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::Context as _;

use super::{options::Options, services::Plan};
use crate::process::{Process, ReadinessCheck};

/// The name of the process and of its health port.
pub(super) const RELAY: &str = "relay";
/// Environment variables with URLs that a node's processes connect to.
const URL_VARIABLES: [&str; 6] = [
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "http_proxy",
    "https_proxy",
];

/// The relay process, if the cluster needs one.
pub(super) fn relay(plan: &Plan<'_>, options: &Options) -> anyhow::Result<Option<Process>> {
    let cluster = plan.cluster;
    let namespaced: Vec<u8> =
        cluster.nodes.iter().filter(|(_, host_network)| !**host_network).map(|(n, _)| *n).collect();
    let mut arguments: Vec<String> =
        loopback_resolvers(&host_resolv_conf()).iter().map(|resolver| format!("--resolver={resolver}")).collect();
    if !namespaced.is_empty() {
        let hosts = fs::read_to_string("/etc/hosts").unwrap_or_default();
        let services: BTreeSet<_> =
            dependency_urls(options).iter().flat_map(|url| loopback_addresses(url, &hosts)).collect();
        arguments.extend(services.iter().map(|address| format!("--tcp={address}")));
    }
    if arguments.is_empty() || cluster.nodes.is_empty() {
        return Ok(None);
    }
    let port = plan.ports.get(RELAY)?;
    arguments.insert(0, RELAY.to_owned());
    arguments.extend(namespaced.iter().map(|n| format!("--namespace={}", cluster.namespace(*n))));
    arguments.extend([format!("--bridge-address={}", cluster.host_address()), format!("--health-port={port}")]);
    Ok(Some(Process {
        name: RELAY.to_owned(),
        binary: env::current_exe().context("failed to locate the trireme binary")?,
        arguments,
        environment: Vec::new(),
        namespace: None,
        niceness: 0,
        ready: ReadinessCheck::Tcp(port),
    }))
}

/// Writes the kubelets' resolv.conf, unless Pods can use the host's.
pub(super) fn write_resolv_conf(plan: &Plan<'_>) -> anyhow::Result<Option<PathBuf>> {
    let Some(text) = pod_resolv_conf(&host_resolv_conf(), plan.cluster.host_address()) else { return Ok(None) };
    let file = plan.state.root().join("resolv.conf");
    crate::state::write_atomically(&file, text.as_bytes())?;
    Ok(Some(file))
}

/// Whether one of the host's name servers is on its loopback interface.
pub(crate) fn resolves_through_loopback() -> bool {
    !loopback_resolvers(&host_resolv_conf()).is_empty()
}

fn host_resolv_conf() -> String {
    String::from_utf8_lossy(&fs::read("/etc/resolv.conf").unwrap_or_default()).into_owned()
}

fn nameserver(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("nameserver")?.split_whitespace().next()
}

/// The loopback address that a connection to `text` goes to.
fn parse_loopback(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.parse().ok()?;
    if address.is_unspecified() { Some(Ipv4Addr::LOCALHOST.into()) } else { address.is_loopback().then_some(address) }
}

/// The loopback name servers of a resolv.conf. A file that lists no server means 127.0.0.1.
fn loopback_resolvers(resolv_conf: &str) -> Vec<IpAddr> {
    let nameservers: Vec<&str> = resolv_conf.lines().filter_map(nameserver).collect();
    if nameservers.is_empty() {
        vec![Ipv4Addr::LOCALHOST.into()]
    } else {
        nameservers.into_iter().filter_map(parse_loopback).collect()
    }
}

fn pod_resolv_conf(host_conf: &str, bridge: Ipv4Addr) -> Option<String> {
    if loopback_resolvers(host_conf).is_empty() {
        return None;
    }
    let is_loopback = |line: &&str| nameserver(line).and_then(parse_loopback).is_some();
    let relay = format!("nameserver {bridge}");
    let mut lines: Vec<&str> = host_conf.lines().filter(|line| !is_loopback(line)).collect();
    lines.insert(host_conf.lines().position(|line| is_loopback(&line)).unwrap_or_default(), &relay);
    Some(lines.join("\n") + "\n")
}

/// The collector, proxies, and the configured registries with their mirrors.
fn dependency_urls(options: &Options) -> Vec<String> {
    let mut urls: Vec<String> = URL_VARIABLES.iter().filter_map(|name| env::var(name).ok()).collect();
    urls.extend(options.otlp.clone());
    urls.extend(
        options.set.iter().filter(|setting| setting.flag == "otlp-endpoint").map(|setting| setting.value.clone()),
    );
    for registry in options.containerd.registry_directories().iter().flat_map(fs::read_dir).flatten().flatten() {
        urls.push(registry.file_name().to_string_lossy().into_owned());
        let text = fs::read_to_string(registry.path().join("hosts.toml")).unwrap_or_default();
        let lines = text.lines().map(str::trim).filter(|line| line.starts_with("server") || line.starts_with("[host."));
        urls.extend(lines.filter_map(|line| line.split(['"', '\'']).nth(1)).map(str::to_owned));
    }
    urls
}

/// The loopback addresses of a URL or `HOST[:PORT]`, given the content of /etc/hosts.
fn loopback_addresses(url: &str, hosts: &str) -> Vec<SocketAddr> {
    let Ok(url) = url.parse::<http::Uri>() else { return Vec::new() };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("http") { 80 } else { 443 });
    let from_hosts = hosts.lines().filter_map(|line| {
        let mut fields = line.split('#').next()?.split_whitespace();
        fields.next().filter(|_| fields.any(|name| name.eq_ignore_ascii_case(host)))
    });
    let literal = if host == "localhost" || host.ends_with(".localhost") { "127.0.0.1" } else { host };
    from_hosts.chain([literal]).filter_map(parse_loopback).map(|address| (address, port).into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_the_bridge_address_in_place_of_loopback_resolvers() {
        for (host, pod) in [
            ("nameserver 192.0.2.1\n# nameserver 127.0.0.1\n", None),
            ("nameserver 127.0.0.53\nsearch lan", Some("nameserver 10.200.7.1\nsearch lan\n")),
            ("nameserver ::1\nnameserver\t127.0.0.1\n", Some("nameserver 10.200.7.1\n")),
            ("nameserver 192.0.2.1\nnameserver ::1\n", Some("nameserver 192.0.2.1\nnameserver 10.200.7.1\n")),
            ("", Some("nameserver 10.200.7.1\n")),
        ] {
            assert_eq!(pod_resolv_conf(host, Ipv4Addr::new(10, 200, 7, 1)).as_deref(), pod, "{host}");
        }
    }

    #[test]
    fn only_loopback_services_are_relayed() {
        let hosts = "::1 localhost\n127.0.1.1 laptop # remote\n192.0.2.1 remote\n";
        for (url, expected) in [
            ("http://127.0.0.1:4317", &["127.0.0.1:4317"][..]),
            ("http://0.0.0.0:4317", &["127.0.0.1:4317"]),
            ("http://user:secret@[::1]", &["[::1]:80"]),
            ("localhost:5000", &["[::1]:5000", "127.0.0.1:5000"]),
            ("https://laptop/v2", &["127.0.1.1:443"]),
            ("http://remote:4317", &[]),
            ("", &[]),
        ] {
            assert_eq!(
                loopback_addresses(url, hosts).iter().map(ToString::to_string).collect::<Vec<_>>(),
                expected,
                "{url}"
            );
        }
    }
}
