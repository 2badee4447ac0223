//! Revokes the certificates of a node that `trireme remove` has taken out of the cluster.
//!
//! The ConfigMap `kube-system/trireme-removed-NAME` revokes those that were issued before its creation, so that a machine
//! can join again under the same name.

use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::time;

use crate::types::{Reader, UserInfo};

/// How far signers backdate a certificate.
const BACKDATE_SECONDS: i64 = 300;

pub(crate) struct RemovedNodes {
    reader: Arc<dyn Reader>,
    config_maps: Arc<Kind>,
}

impl RemovedNodes {
    pub(crate) fn new(reader: Arc<dyn Reader>, registry: &Registry) -> Option<Self> {
        Some(Self { reader, config_maps: registry.by_resource("", "v1", "configmaps")? })
    }

    /// The services of a node share their user names with those of other nodes, and have the node's as their UID.
    pub(super) fn revokes(&self, user: &UserInfo, certificate: &CertificateDer<'_>) -> bool {
        let node = [&user.name, &user.uid].into_iter().find_map(|name| name.strip_prefix("system:node:"));
        let name = node.map(|node| format!("trireme-removed-{node}"));
        let Some(record) = name.and_then(|name| self.reader.get(&self.config_maps, "kube-system", &name)) else {
            return false;
        };
        let removed = record.value()["metadata"]["creationTimestamp"].as_str().and_then(|text| time::parse(text).ok());
        let issued = x509_parser::parse_x509_certificate(certificate)
            .map(|(_, certificate)| certificate.validity().not_before.timestamp() + BACKDATE_SECONDS);
        issued.ok().zip(removed).is_none_or(|(issued, removed)| issued <= removed.as_second())
    }
}
