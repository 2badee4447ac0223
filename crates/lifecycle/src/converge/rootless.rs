//! Rejects the settings that a cluster without root cannot have. No I/O.

use anyhow::ensure;
use trireme_cluster::Spec;

/// Fails with the names of those settings.
pub fn check_rootless(spec: &Spec) -> anyhow::Result<()> {
    let settings = [
        ("api.address", spec.api.address.is_some()),
        ("network.loadBalancerPool", spec.network.load_balancer_pool.is_some()),
        ("--cgroup-driver systemd", spec.containerd.uses_systemd()),
        ("--container-runtime-endpoint", spec.components.runtime_socket().is_some()),
    ];
    let used = Vec::from_iter(settings.into_iter().filter_map(|(name, is_used)| is_used.then_some(name)));
    ensure!(used.is_empty(), "a cluster without root cannot have {}; start a cluster with sudo", used.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::spec;

    #[test]
    fn each_setting_that_needs_root_is_named() {
        for (fields, name) in [
            ("api: {address: 192.0.2.9}", "api.address"),
            ("network: {loadBalancerPool: 192.0.2.10-192.0.2.20}", "loadBalancerPool"),
            ("containerd: {cgroupDriver: systemd}", "--cgroup-driver"),
            ("components: {containerRuntimeEndpoint: 'unix:///run/crio.sock'}", "--container-runtime-endpoint"),
        ] {
            let error = check_rootless(&spec(fields)).unwrap_err().to_string();
            assert!(error.contains(name), "{error}");
        }
        check_rootless(&spec("nodes: 2, registry: 5000, otlp: 'http://localhost:4317'")).unwrap();
    }
}
