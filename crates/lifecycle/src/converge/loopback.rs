//! Finds the services on the host's loopback interface that nodes and Pods depend on, for `trireme relay`, and for
//! the namespaces of a cluster without root.

use std::{
    collections::BTreeSet,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use trireme_cluster::{Spec, spec::bridge_ipv6};
use trireme_machine::{
    host::{
        resolver::{POD_RESOLV_CONF, host_resolv_conf, loopback_resolvers, parse_loopback, pod_resolv_conf},
        rootless,
    },
    process::environment,
    state::{self, StateDir},
};

/// Environment variables with URLs that a node's processes connect to.
const URL_VARIABLES: [&str; 6] = [
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "http_proxy",
    "https_proxy",
];

/// The relay's flags for the services to forward. Only nodes in their own network namespace need more than a resolver.
pub(super) fn relay_flags(spec: &Spec, has_namespaces: bool) -> Vec<String> {
    let mut flags: Vec<String> =
        loopback_resolvers(&host_resolv_conf()).iter().map(|resolver| format!("--resolver={resolver}")).collect();
    if has_namespaces {
        let services = loopback_services(spec, &environment::capture());
        flags.extend(services.iter().map(|address| format!("--tcp={address}")));
    }
    flags
}

/// The relay's flags for the ports that Pods reach at the bridge. Without root, the bridge is not the host's.
pub(super) fn expose_flags(spec: &Spec, bridge: Ipv4Addr) -> anyhow::Result<Vec<String>> {
    let ports = &spec.network.loopback_ports;
    if ports.is_empty() || rootless::is_inside() {
        return Ok(Vec::new());
    }

    let ([pods, _], address) = (spec.network.ranges()?, spec.network.host_address(bridge));
    let mut flags = vec![format!("--clients={pods}"), format!("--clients={bridge}/24,{}/64", bridge_ipv6(bridge))];
    flags.extend(ports.iter().map(|port| format!("--expose={}", SocketAddr::new(address, port.get()))));
    Ok(flags)
}

/// The loopback addresses that the user has named: in the specification, or in the `environment` of the services.
pub fn loopback_services(spec: &Spec, environment: &[(String, String)]) -> BTreeSet<SocketAddr> {
    let hosts = fs::read_to_string("/etc/hosts").unwrap_or_default();
    dependency_urls(spec, environment).iter().flat_map(|url| loopback_addresses(url, &hosts)).collect()
}

/// Writes the kubelets' resolv.conf, unless Pods can use the host's.
pub(super) fn write_resolv_conf(state: &StateDir, bridge: Ipv4Addr) -> anyhow::Result<Option<PathBuf>> {
    let Some(text) = pod_resolv_conf(&host_resolv_conf(), bridge) else { return Ok(None) };
    let file = state.root().join(POD_RESOLV_CONF);
    state::write_atomically(&file, text.as_bytes())?;
    Ok(Some(file))
}

/// The collector, proxies, the named ports, and the configured registries with their mirrors.
fn dependency_urls(spec: &Spec, environment: &[(String, String)]) -> Vec<String> {
    let variables = environment.iter().filter(|(name, _)| URL_VARIABLES.contains(&name.as_str()));
    let mut urls = Vec::from_iter(variables.map(|(_, url)| url.clone()));
    urls.extend(spec.network.loopback_ports.iter().map(|port| format!("localhost:{port}")));
    urls.extend(spec.otlp.clone());
    urls.extend(spec.set.iter().filter(|setting| setting.flag == "otlp-endpoint").map(|setting| setting.value.clone()));
    for registry in spec.containerd.registry_directories().iter().flat_map(fs::read_dir).flatten().flatten() {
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
