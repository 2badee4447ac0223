//! Node settings for `--cloud-provider=external`, where the cloud controller manager initializes the Node.

use k8s_openapi::api::core::v1::{NodeAddress, Taint};

use crate::config::Config;

/// Keeps Pods off a new Node until the cloud controller manager has initialized it.
pub(super) fn uninitialized_taint(config: &Config) -> Option<Taint> {
    config.external_cloud_provider.then(|| Taint {
        key: "node.cloudprovider.kubernetes.io/uninitialized".to_owned(),
        value: Some("true".to_owned()),
        effect: "NoSchedule".to_owned(),
        time_added: None,
    })
}

/// The annotation that specifies to the cloud provider which of the instance's addresses is the node's.
pub(super) fn node_ip_annotation(config: &Config) -> Option<(String, String)> {
    let node_ip = config.node_ip.clone().filter(|_| config.external_cloud_provider)?;
    Some(("alpha.kubernetes.io/provided-node-ip".to_owned(), node_ip))
}

/// Whether the Node's current addresses take precedence over the kubelet's own. They do not if they lack `--node-ip`:
/// the node has moved, and must be reachable before the provider notices.
pub(super) fn provider_owns_addresses(config: &Config, current: &[NodeAddress]) -> bool {
    let mut node_ips = config.node_ip.iter().flat_map(|list| list.split(','));
    config.external_cloud_provider
        && !current.is_empty()
        && node_ips.all(|ip| current.iter().any(|address| address.address == ip))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::Flags;

    fn config(flags: &[&str]) -> Config {
        Config::resolve(&Flags::parse_from([&["x", "--node-ip=10.0.0.1"], flags].concat())).unwrap()
    }

    fn addresses(ips: &[&str]) -> Vec<NodeAddress> {
        ips.iter().map(|ip| NodeAddress { address: (*ip).to_owned(), type_: "InternalIP".to_owned() }).collect()
    }

    #[test]
    fn only_external_provider_adds_taint_and_annotation() {
        let external = config(&["--cloud-provider=external"]);
        assert_eq!(uninitialized_taint(&external).unwrap().key, "node.cloudprovider.kubernetes.io/uninitialized");
        assert_eq!(node_ip_annotation(&external).unwrap().1, "10.0.0.1");
        for no_provider in [config(&[]), config(&["--cloud-provider="])] {
            assert_eq!((uninitialized_taint(&no_provider), node_ip_annotation(&no_provider)), (None, None));
            assert!(!provider_owns_addresses(&no_provider, &addresses(&["10.0.0.1"])));
        }
        assert!(Flags::try_parse_from(["x", "--cloud-provider=aws"]).is_err());
    }

    #[test]
    fn the_providers_addresses_stay_unless_the_node_has_moved() {
        let external = config(&["--cloud-provider=external"]);
        assert!(provider_owns_addresses(&external, &addresses(&["10.0.0.1", "203.0.113.1"])));
        assert!(!provider_owns_addresses(&external, &addresses(&["10.0.0.2"])));
        assert!(!provider_owns_addresses(&external, &[]));
    }
}
