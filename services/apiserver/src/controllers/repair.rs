//! Reconciles the records of allocated cluster IPs and node ports with the Services.
//!
//! Trireme writes both in one transaction. This controller repairs inconsistencies left by another API server, a
//! restore or a manual edit of the store.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::ensure::remove;
use super::{BootstrapController, ControllerContext};
use crate::allocator::{self, Allocator, MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::types::{Context, Objects, Stored};

/// The minimum age of an orphaned record before it is deleted, since its Service may not be cached yet.
const GRACE_SECONDS: i64 = 60;

/// The controller that repairs allocation records.
pub(crate) struct Repair {
    objects: Arc<dyn Objects>,
    allocator: Arc<Allocator>,
    services: Arc<Kind>,
    addresses: Arc<Kind>,
}

impl Repair {
    /// Creates the controller, which keeps the records consistent with Services.
    pub(crate) fn new(deps: &ControllerContext, allocator: &Arc<Allocator>) -> Result<Self, Error> {
        Ok(Self {
            objects: deps.objects.clone(),
            allocator: allocator.clone(),
            services: deps.kind("", "services")?,
            addresses: deps.kind("networking.k8s.io", "ipaddresses")?,
        })
    }

    /// Creates missing records and deletes orphaned ones. `expected` holds the expected records by name. `records` must
    /// be read before `expected` is built, so that a new Service's record is not mistaken for an orphan.
    async fn repair(
        &self,
        kind: &Arc<Kind>,
        expected: &BTreeMap<String, Value>,
        records: &BTreeMap<&str, &Arc<Stored>>,
    ) -> Result<(), Status> {
        let resource = &*kind.singular;
        let context = Context::internal(self.health_check_name());
        for (name, record) in expected.iter().filter(|(name, _)| !records.contains_key(name.as_str())) {
            match self.objects.create(&context, kind, "", record.clone()).await {
                Ok(_) => tracing::warn!(resource, name, "created a missing allocation record for a Service"),
                Err(status) if status.is_already_exists() => {}
                Err(status) => return Err(status),
            }
        }
        for (name, record) in records.iter().filter(|(name, _)| !expected.contains_key(**name)) {
            let created = meta::creation_timestamp(&record.value());
            let age = created.map_or(0, |created| context.now.as_second() - created.as_second());
            if age < GRACE_SECONDS {
                continue;
            }
            if remove(self.objects.as_ref(), &context, kind, record, false).await? {
                tracing::warn!(resource, name, "deleted an allocation record that had no Service");
            }
        }
        Ok(())
    }
}

#[async_trait]
impl BootstrapController for Repair {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/start-service-ip-repair-controllers"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(180)
    }

    async fn run(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        if !reader.has_synced() {
            // Every record would appear to be orphaned.
            return Err(Status::service_unavailable("the watch cache has not synced yet"));
        }
        let reservations = self.allocator.reservation_kind();
        let (addresses, ports) = (reader.list(&self.addresses, None), reader.list(reservations, None));
        let (mut expected_addresses, mut expected_ports) = (BTreeMap::new(), BTreeMap::new());
        for service in reader.list(&self.services, None) {
            let service = service.value();
            for address in allocator::addresses_of(&service).iter().filter_map(|ip| ip.parse::<IpAddr>().ok()) {
                expected_addresses.insert(address.to_string(), self.allocator.ip_address_object(address, &service));
            }
            for port in allocator::ports_of(&service) {
                expected_ports.insert(port.to_string(), allocator::reservation(port, &service));
            }
        }
        let managed = addresses.iter().filter(|record| record.label(MANAGED_BY) == Some(MANAGER));
        self.repair(&self.addresses, &expected_addresses, &by_name(managed)).await?;
        self.repair(reservations, &expected_ports, &by_name(ports.iter())).await
    }
}

fn by_name<'a>(records: impl Iterator<Item = &'a Arc<Stored>>) -> BTreeMap<&'a str, &'a Arc<Stored>> {
    records.map(|record| (&*record.name, record)).collect()
}
