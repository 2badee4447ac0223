//! The parts of Nodes and Pods that the informers cache.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde::de::IgnoredAny;
use trireme_client::{Cacheable, parse_revision};
use trireme_machinery::shard::Identity;

const KUBELET_PORT: u16 = 10250;
/// Address types in order of preference.
const ADDRESS_TYPES: [&str; 5] = ["InternalIP", "ExternalIP", "Hostname", "InternalDNS", "ExternalDNS"];

pub(crate) type Node = Object<IgnoredAny, NodeStatus>;
pub(crate) type Pod = Object<PodSpec, IgnoredAny>;

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object<Spec: Default, Status: Default> {
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    status: Status,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) labels: Option<BTreeMap<String, String>>,
    uid: String,
    resource_version: Option<String>,
    deletion_timestamp: Option<IgnoredAny>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) node_name: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeStatus {
    addresses: Option<Vec<Address>>,
    daemon_endpoints: DaemonEndpoints,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Address {
    r#type: String,
    address: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DaemonEndpoints {
    kubelet_endpoint: DaemonEndpoint,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DaemonEndpoint {
    port: i32,
}

impl Node {
    /// The kubelet's `host:port`.
    pub(crate) fn kubelet_address(&self) -> Option<String> {
        let addresses = self.status.addresses.as_ref()?;
        let preferred = ADDRESS_TYPES.iter().find_map(|kind| addresses.iter().find(|address| address.r#type == *kind));
        let host = &preferred?.address;
        let port = match self.status.daemon_endpoints.kubelet_endpoint.port {
            0 => KUBELET_PORT,
            port => u16::try_from(port).ok()?,
        };
        match host.parse() {
            Ok(IpAddr::V6(_)) => Some(format!("[{host}]:{port}")),
            // The kubelet chooses this text, and must not be able to choose the URL's path with it.
            _ if host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)) => {
                Some(format!("{host}:{port}"))
            }
            _ => None,
        }
    }
}

impl<Spec, Status> Cacheable for Object<Spec, Status>
where
    Self: Clone + Send + Sync + serde::de::DeserializeOwned + 'static,
    Spec: Default,
    Status: Default,
{
    fn identity(&self) -> Identity<'_> {
        let Metadata { namespace, name, uid, .. } = &self.metadata;
        Identity { namespace, name, uid }
    }

    fn revision(&self) -> i64 {
        parse_revision(self.metadata.resource_version.as_deref())
    }

    fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn address(addresses: &[(&str, &str)], port: i32) -> Option<String> {
        let addresses: Vec<Value> =
            addresses.iter().map(|(kind, address)| json!({"type": kind, "address": address})).collect();
        let status = json!({"addresses": addresses, "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}});
        Node::deserialize(json!({"spec": {"unschedulable": true}, "status": status})).unwrap().kubelet_address()
    }

    #[test]
    fn the_kubelet_is_reached_at_its_internal_address_and_reported_port() {
        assert_eq!(address(&[("Hostname", "a"), ("InternalIP", "192.0.2.1")], 4000).unwrap(), "192.0.2.1:4000");
        assert_eq!(address(&[("InternalIP", "2001:db8::1")], 0).unwrap(), "[2001:db8::1]:10250");
        assert_eq!(address(&[("Hostname", "a.example")], 0).unwrap(), "a.example:10250");
        assert_eq!(address(&[("Hostname", "a/pods?")], 0), None);
        assert_eq!(address(&[("Hostname", "a")], 70_000), None);
        assert_eq!(address(&[], 0), None);
    }
}
