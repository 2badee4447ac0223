//! Renews this replica's identity Lease, which holds its address, and deletes expired ones.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, time};
use uuid::Uuid;

use super::ensure::remove;
use super::{BootstrapController, ControllerContext};
use crate::config::EndpointReconciler;
use crate::error::Error;
use crate::types::{Context, Objects, Reader, Stored};

const NAMESPACE: &str = "kube-system";
pub(crate) const IDENTITY_LABEL: &str = "apiserver.kubernetes.io/identity";
const COMPONENT: &str = "kube-apiserver";
/// The annotation with a replica's address. Each replica writes it to its own Lease for the others.
pub(crate) const ADDRESS_ANNOTATION: &str = "apiserver.trireme.io/advertise-address";
const LEASE_SECONDS: i64 = 3600;
/// How long after its last renewal a replica is dropped from the endpoints, as upstream.
const ENDPOINT_TTL: Duration = Duration::from_secs(15);

/// The controller that renews this replica's identity Lease.
pub(crate) struct Identity {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    name: String,
    holder: String,
    hostname: String,
    /// Its advertised address; `None` if it stays out of the endpoints.
    address: Option<String>,
    shutdown_requested: CancellationToken,
}

/// The controller that deletes the Leases of dead replicas.
pub(crate) struct LeaseCollector {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    /// The name of this replica's own Lease.
    name: String,
}

/// The name of the replica at this address and port.
pub(crate) fn replica_name(advertise: IpAddr, port: u16) -> Result<String, Error> {
    let seed = format!("{}/{advertise}:{port}", trireme_service::hostname()?);
    let hash: String = hex::encode(Sha256::digest(seed)).chars().take(26).collect();
    Ok(format!("apiserver-{hash}"))
}

impl Identity {
    /// The identity of this process.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        let hostname = trireme_service::hostname()?;
        let name = replica_name(deps.advertise_address, deps.port)?;
        Ok(Self {
            objects: deps.objects.clone(),
            kind: deps.kind("coordination.k8s.io", "leases")?,
            holder: format!("{name}_{}", Uuid::new_v4()),
            name,
            hostname,
            address: (deps.config.endpoint_reconciler_type == EndpointReconciler::Lease)
                .then(|| format!("{}:{}", deps.advertise_address, deps.port)),
            shutdown_requested: deps.shutdown_requested.clone(),
        })
    }

    /// Returns the controller that cleans up the other replicas' Leases.
    #[must_use]
    pub(crate) fn lease_collector(&self) -> LeaseCollector {
        LeaseCollector { objects: self.objects.clone(), kind: self.kind.clone(), name: self.name.clone() }
    }

    async fn renew(&self) -> Result<(), Status> {
        let context = Context::internal(self.health_check_name());
        let now = time::format_micro(context.now);
        // A server that is shutting down should get no new clients.
        let address = self.address.as_ref().filter(|_| !self.shutdown_requested.is_cancelled());
        let mut object = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {
                "namespace": NAMESPACE,
                "name": self.name,
                "labels": {IDENTITY_LABEL: COMPONENT, "kubernetes.io/hostname": self.hostname},
            },
            "spec": {"holderIdentity": self.holder, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now},
        });
        if let Some(address) = address {
            meta::set_annotation(&mut object, ADDRESS_ANNOTATION, address);
        }
        let mut change = |value: &mut Value| {
            // Updating a missing Lease creates it.
            if meta::name(value).is_empty() {
                *value = object.clone();
                return Ok(());
            }
            match address {
                Some(address) => meta::set_annotation(value, ADDRESS_ANNOTATION, address),
                None => drop(meta::remove_annotation(value, ADDRESS_ANNOTATION)),
            }
            meta::set_label(value, IDENTITY_LABEL, COMPONENT);
            value["spec"]["holderIdentity"] = json!(self.holder);
            value["spec"]["leaseDurationSeconds"] = json!(LEASE_SECONDS);
            value["spec"]["renewTime"] = json!(now);
            Ok(())
        };
        self.objects.update(&context, &self.kind, NAMESPACE, &self.name, "", &mut change).await.map(|_| ())
    }
}

impl LeaseCollector {
    async fn collect_expired(&self) -> Result<(), Status> {
        let now = Timestamp::now();
        for lease in identity_leases(self.objects.reader(), &self.kind) {
            let value = lease.value();
            let duration = value["spec"]["leaseDurationSeconds"].as_i64().unwrap_or(LEASE_SECONDS);
            if *lease.name == *self.name || !is_expired(&value, now, duration) {
                continue;
            }
            let context = Context::internal(self.health_check_name());
            if remove(self.objects.as_ref(), &context, &self.kind, &lease, true).await? {
                tracing::info!(lease = &*lease.name, "removed the identity Lease of a dead replica");
            }
        }
        Ok(())
    }
}

fn identity_leases(reader: &dyn Reader, kind: &Kind) -> Vec<Arc<Stored>> {
    let mut leases = reader.list(kind, Some(NAMESPACE));
    leases.retain(|lease| lease.label(IDENTITY_LABEL) == Some(COMPONENT));
    leases
}

pub(crate) fn is_expired(lease: &Value, now: Timestamp, seconds: i64) -> bool {
    let renewed = lease["spec"]["renewTime"].as_str().and_then(|text| time::parse_micro(text).ok());
    renewed.is_none_or(|renewed| now.as_second() - renewed.as_second() > seconds)
}

/// Whether there are several replicas, so that one could drop another from the endpoints.
pub(super) fn has_peers(reader: &dyn Reader, kind: &Kind) -> bool {
    identity_leases(reader, kind).len() > 1
}

/// The addresses and ports of the live replicas.
pub(super) fn live_replicas(reader: &dyn Reader, kind: &Kind, now: Timestamp) -> Vec<(IpAddr, u16)> {
    let ttl_seconds = i64::try_from(ENDPOINT_TTL.as_secs()).unwrap_or(i64::MAX);
    let leases = identity_leases(reader, kind);
    let addresses = leases.iter().filter_map(|lease| {
        let value = lease.value();
        if is_expired(&value, now, ttl_seconds) {
            return None;
        }
        let (address, port) = meta::annotation(&value, ADDRESS_ANNOTATION)?.rsplit_once(':')?;
        Some((address.parse().ok()?, port.parse().ok()?))
    });
    addresses.collect()
}

#[async_trait]
impl BootstrapController for Identity {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/start-kube-apiserver-identity-lease-controller"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(if has_peers(self.objects.reader(), &self.kind) { 5 } else { 10 })
    }

    async fn run(&self) -> Result<(), Status> {
        self.renew().await
    }
}

#[async_trait]
impl BootstrapController for LeaseCollector {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/start-kube-apiserver-identity-lease-garbage-collector"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self) -> Result<(), Status> {
        self.collect_expired().await
    }
}
