//! RemovedNodeRestriction: a signing request from before a node's removal yields no certificate.
//!
//! A removal revokes only the certificates that exist, and a request may be signed much later. The check follows the
//! signature and reads the store, so a certificate either fails here or is older than the removal.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;
use x509_parser::oid_registry::OID_X509_COMMON_NAME;

use super::certificates::subject_values;
use super::{Attributes, Operation, Plugin};
use crate::auth::removed_nodes::{AFTER_REMOVAL, NAMESPACE, creation_second, record_name};
use crate::types::Objects;

/// The `RemovedNodeRestriction` admission plugin.
pub(crate) struct RemovedNodeRestriction {
    objects: Arc<dyn Objects>,
    config_maps: Arc<Kind>,
}

impl RemovedNodeRestriction {
    pub(crate) fn new(objects: Arc<dyn Objects>, config_maps: Arc<Kind>) -> Self {
        Self { objects, config_maps }
    }

    /// The record of this user's removal, if it is a node that was ever removed.
    async fn record(&self, user: &str) -> Result<Option<Value>, Status> {
        let Some(name) = record_name(user) else { return Ok(None) };
        match self.objects.get(&self.config_maps, NAMESPACE, &name).await {
            Ok(record) => Ok(Some(record.value())),
            Err(status) if status.is_not_found() => Ok(None),
            Err(status) => Err(status),
        }
    }
}

#[async_trait]
impl Plugin for RemovedNodeRestriction {
    fn name(&self) -> &'static str {
        "RemovedNodeRestriction"
    }

    fn handles(&self, operation: Operation) -> bool {
        operation == Operation::Update
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_status = attributes.is_subresource("certificates.k8s.io", "certificatesigningrequests", "status");
        let Some(request) = attributes.old.filter(|_| is_status) else { return Ok(()) };
        if request["status"]["certificate"] == attributes.object()["status"]["certificate"] {
            return Ok(());
        }
        let spec = &request["spec"];
        let reject = |node: &str| Err(attributes.forbidden(format!("it was requested before {node} was removed")));

        // A node's own request is judged by its credentials and not by its time: the node could have sent the headers
        // before its removal, and the body afterwards.
        for requester in [&spec["username"], &spec["uid"]].into_iter().filter_map(Value::as_str) {
            let record = self.record(requester).await?;
            if record.is_some_and(|record| spec["extra"][AFTER_REMOVAL][0] != meta::uid(&record)) {
                return reject(requester);
            }
        }
        // This covers a request with a join token, which may have been deleted since.
        for subject in subject_values(request, &OID_X509_COMMON_NAME).unwrap_or_default() {
            let record = self.record(&subject).await?;
            if record.is_some_and(|record| creation_second(request) <= creation_second(&record)) {
                return reject(&subject);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use rcgen::{CertificateParams, DnType, KeyPair};
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    const BEFORE: &str = "2026-01-01T00:00:09Z";
    const REMOVED: &str = "2026-01-01T00:00:10Z";
    const AFTER: &str = "2026-01-01T00:00:11Z";
    const NODE: &str = "system:node:lost";
    const TOKEN: &str = "system:bootstrap:abcdef";

    /// Whether a request may be signed. The record of the removal has not reached the cache yet.
    async fn is_signed(requester: &str, after_removal: Option<&str>, subject: &str, created: &str) -> bool {
        let metadata = json!({"namespace": NAMESPACE, "name": "trireme-removed-lost", "uid": "second", "creationTimestamp": REMOVED});
        let store = FakeStore::uncached(vec![json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})]);
        let plugin =
            RemovedNodeRestriction::new(store, Registry::builtin().by_resource("", "v1", "configmaps").unwrap());

        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, subject);
        let pem = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let extra = json!({AFTER_REMOVAL: Vec::from_iter(after_removal)});
        let spec = json!({"username": requester, "extra": extra, "request": BASE64_STANDARD.encode(pem)});
        let request = json!({"metadata": {"name": "r", "creationTimestamp": created}, "spec": spec});
        let mut signed = request.clone();
        signed["status"] = json!({"certificate": "UEVN"});
        let write = Write::update("certificates.k8s.io", "certificatesigningrequests", request, signed);
        write.subresource("status").validate(&plugin).await.is_ok()
    }

    #[tokio::test]
    async fn only_credentials_from_after_the_last_removal_yield_a_certificate() {
        for subject in [NODE, "trireme:network"] {
            assert!(!is_signed(NODE, None, subject, BEFORE).await);
            assert!(!is_signed(NODE, None, subject, AFTER).await, "its body arrived late");
            assert!(!is_signed(NODE, Some("first"), subject, AFTER).await, "it was removed twice");
            assert!(is_signed(NODE, Some("second"), subject, AFTER).await);
        }
    }

    #[tokio::test]
    async fn a_token_yields_a_removed_nodes_certificate_only_after_the_removal() {
        assert!(!is_signed(TOKEN, None, NODE, BEFORE).await);
        assert!(!is_signed(TOKEN, None, NODE, REMOVED).await);
        assert!(is_signed(TOKEN, None, NODE, AFTER).await);
        assert!(is_signed(TOKEN, None, "system:node:other", BEFORE).await);
    }
}
