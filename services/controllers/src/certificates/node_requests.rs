//! Decides which serving and agent certificates of a joined node can be approved automatically. No I/O.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use trireme_machinery::names;
use trireme_pki::{Identity, Name, Request};
use x509_parser::prelude::{FromDer as _, X509CertificationRequest};

/// Whether the subject is exactly that of a service that runs on every node.
pub(super) fn is_for_agent(request: &Request) -> bool {
    let matches = |agent: &Identity| {
        agent.common_name == request.common_name && agent.organization.as_slice() == request.organizations
    };
    request.names.is_empty() && Identity::node_agents().iter().any(matches)
}

/// Whether a serving certificate is only for the name of an existing Node, and for addresses that only that Node reports.
/// The API server also rejects the approval of any name in its own certificates.
pub(super) fn has_only_node_names(request: &Request, nodes: &[Arc<Node>]) -> bool {
    let node_name = request.common_name.strip_prefix("system:node:").unwrap_or_default();
    if !nodes.iter().any(|node| node.metadata.name.as_deref() == Some(node_name)) {
        return false;
    }
    request.names.iter().all(|name| match name {
        Name::Dns(name) => name == node_name && is_host_name(name) && !is_reserved(name),
        Name::Address(bytes) => ip(bytes).filter(|ip| !ip.is_loopback() && !ip.is_unspecified()).is_some_and(|ip| {
            let holders = nodes.iter().filter(|node| reports_address(node, ip));
            holders.map(|node| node.metadata.name.as_deref()).eq([Some(node_name)])
        }),
        Name::Email(_) | Name::Uri(_) => false,
    })
}

/// Whether a request's subject has only the common name that was validated. The signer copies the whole subject, and
/// some clients accept any common name as a host name.
pub(super) fn has_one_common_name(pem: &[u8]) -> bool {
    let Ok(der) = Request::decode_pem(pem) else { return false };
    X509CertificationRequest::from_der(&der)
        .is_ok_and(|(_, request)| request.certification_request_info.subject.iter_common_name().count() == 1)
}

/// Whether the request includes this IP address.
pub(super) fn has_address(request: &Request, address: &str) -> bool {
    let address = address.parse().ok();
    request.names.iter().any(|name| matches!(name, Name::Address(bytes) if ip(bytes) == address))
}

/// Whether a name matches only itself: it is in lower case, and has no wildcard or trailing dot.
fn is_host_name(name: &str) -> bool {
    names::is_dns1123_subdomain(name).is_empty() && name.parse::<IpAddr>().is_err()
}

/// Whether clients verify this name when they connect to the API server or to another Service.
fn is_reserved(name: &str) -> bool {
    let mut labels = name.split('.');
    matches!(labels.next(), Some("kubernetes" | "localhost")) || labels.any(|label| label == "svc")
}

fn reports_address(node: &Node, ip: IpAddr) -> bool {
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.any(|entry| entry.address.parse() == Ok(ip))
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|ip| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
    use serde_json::json;

    use super::*;

    fn request(user: &str, group: Option<&str>, names: &[&str]) -> Request {
        let mut params = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, user);
        group.into_iter().for_each(|group| params.distinguished_name.push(DnType::OrganizationName, group));
        let pem = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        Request::parse(pem.as_bytes()).unwrap()
    }

    #[test]
    fn agent_requests_with_extra_groups_or_names_are_rejected() {
        assert!(is_for_agent(&request("trireme:network", None, &[])));
        assert!(is_for_agent(&request("system:kube-proxy", Some("system:node-proxier"), &[])));
        assert!(!is_for_agent(&request("trireme:network", Some("admins"), &[])));
        assert!(!is_for_agent(&request("trireme:network", None, &["kubernetes"])));
        assert!(!is_for_agent(&request("system:kube-scheduler", None, &[])));
    }

    #[test]
    fn a_kubelet_serves_only_its_own_name_and_addresses() {
        let node = |(name, addresses): (&str, &[&str])| {
            let addresses: Vec<_> = addresses.iter().map(|ip| json!({"type": "InternalIP", "address": ip})).collect();
            let node = json!({"metadata": {"name": name}, "status": {"addresses": addresses}});
            Arc::new(serde_json::from_value(node).unwrap())
        };
        let nodes = [("a", &["192.0.2.1", "192.0.2.9", "127.0.0.1"][..]), ("b", &["192.0.2.2", "192.0.2.9"])].map(node);
        let allows = |node: &str, names: &[&str]| {
            has_only_node_names(&request(&format!("system:node:{node}"), Some("system:nodes"), names), &nodes)
        };
        assert!(allows("a", &["a", "192.0.2.1"]));
        for name in ["b", "192.0.2.2", "192.0.2.3", "192.0.2.9", "127.0.0.1"] {
            assert!(!allows("a", &["a", name]), "{name}");
        }
        assert!(!allows("c", &["c"]), "there is no such Node");
        for name in [
            "kubernetes",
            "kubernetes.default",
            "localhost",
            "trireme-recorder.kube-system.svc",
            "KUBERNETES.DEFAULT.SVC",
            "*.example.com",
            "api.example.com.",
        ] {
            let request = request(&format!("system:node:{name}"), Some("system:nodes"), &[name]);
            assert!(!has_only_node_names(&request, &[node((name, &[]))]), "{name}");
        }
    }

    #[test]
    fn a_second_common_name_is_detected() {
        let mut params = CertificateParams::default();
        let pem = |params: &CertificateParams| {
            params.serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
        };
        assert!(has_one_common_name(pem(&params).unwrap().as_bytes()));
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "system:node:a");
        assert!(!has_one_common_name(pem(&params).unwrap().as_bytes()));
    }
}
