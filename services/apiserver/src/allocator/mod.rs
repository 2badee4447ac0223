//! Allocates the cluster IPs and node ports of Services.
//!
//! An address is recorded as an IPAddress object, and a port as a key under `/registry/ranges`. Both are created and
//! deleted in the Service's own transaction, so they are neither leaked nor allocated twice, with any number of API
//! servers. Candidates are chosen from the watch cache, and a write that loses the race retries.

mod families;
mod ports;
mod range;
mod spec;

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::meta;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::tree::items;
use trireme_machinery::{conditions, field};

pub(crate) use ports::{PortRange, allocated_ports as ports_of, reservation, reservation_kind};
pub(crate) use range::AddressRange;

use crate::config::Config;
use crate::error::Error;
use crate::required_kinds;
use crate::types::{Context, LinkedWrite, LinkedWrites, Objects};
use spec::{cluster_ips, has_cluster_ip, is_headless, may_have_node_ports, needs_health_check_port, set_cluster_ips};

/// The label that marks an IPAddress as managed by this allocator.
pub(crate) const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
/// This allocator's value for that label.
pub(crate) const MANAGER: &str = "ipallocator.k8s.io";
/// The label for an IPAddress's family.
pub(crate) const FAMILY_LABEL: &str = "ipaddress.kubernetes.io/ip-family";

/// The ServiceCIDR of the configured ranges.
pub(crate) const DEFAULT_SERVICE_CIDR: &str = "kubernetes";

/// Allocates cluster IPs and node ports to Services.
pub(crate) struct Allocator {
    objects: Arc<dyn Objects>,
    /// The first is the cluster's default family.
    ranges: Vec<AddressRange>,
    ports: PortRange,
    services: Arc<Kind>,
    addresses: Arc<Kind>,
    service_cidrs: Arc<Kind>,
    reservations: Arc<Kind>,
}

impl Allocator {
    /// Creates an allocator for the ranges in the flags.
    pub(crate) fn new(objects: Arc<dyn Objects>, registry: &Registry, config: &Config) -> Result<Self, Error> {
        let ranges = config.service_cluster_ip_range.iter().map(|range| AddressRange::parse(range));
        let ranges = ranges.collect::<Result<Vec<_>, _>>();
        let ports = PortRange::parse(&config.service_node_port_range);
        Ok(Self {
            objects,
            ranges: ranges.map_err(|reason| Error::InvalidFlag(format!("--service-cluster-ip-range: {reason}")))?,
            ports: ports.map_err(|reason| Error::InvalidFlag(format!("--service-node-port-range: {reason}")))?,
            services: required_kinds::kind(registry, "", "services")?,
            addresses: required_kinds::kind(registry, "networking.k8s.io", "ipaddresses")?,
            service_cidrs: required_kinds::kind(registry, "networking.k8s.io", "servicecidrs")?,
            reservations: reservation_kind(registry)
                .ok_or_else(|| Error::MissingKind("rangeallocations".to_owned()))?,
        })
    }

    /// The ranges of addresses, the default family first.
    #[must_use]
    pub(crate) fn ranges(&self) -> &[AddressRange] {
        &self.ranges
    }

    /// The kind of a port's reservation.
    #[must_use]
    pub(crate) fn reservation_kind(&self) -> &Arc<Kind> {
        &self.reservations
    }

    fn range_of(&self, family: &str) -> Option<&AddressRange> {
        self.ranges.iter().find(|range| range.family() == family)
    }

    /// The ranges to allocate from: the configured one, then those of the ServiceCIDRs. One that is being deleted or is not
    /// ready is left out.
    fn usable_ranges(&self, configured: AddressRange) -> Vec<AddressRange> {
        let mut ranges = vec![configured];
        let mut added = Vec::new();
        for stored in self.objects.reader().list(&self.service_cidrs, None) {
            let object = stored.value();
            let is_ready = conditions::find(&object, "Ready").is_none_or(|ready| ready["status"] == "True");
            if is_ready && object["metadata"]["deletionTimestamp"].is_null() {
                added.extend(
                    items(&object["spec"]["cidrs"]).filter_map(|cidr| AddressRange::parse(cidr.as_str()?).ok()),
                );
            } else if &*stored.name == DEFAULT_SERVICE_CIDR {
                ranges.clear();
            }
        }
        ranges.extend(added.into_iter().filter(|range| range.family() == configured.family()));
        ranges.dedup();
        ranges
    }

    fn is_allocated(&self, address: IpAddr) -> bool {
        self.objects.reader().get(&self.addresses, "", &address.to_string()).is_some()
    }

    /// The IPAddress that records that `service` holds `address`.
    #[must_use]
    pub(crate) fn ip_address_object(&self, address: IpAddr, service: &Value) -> Value {
        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "IPAddress",
            "metadata": {"name": address.to_string(), "labels": {FAMILY_LABEL: family, MANAGED_BY: MANAGER}},
            "spec": {"parentRef": {
                "resource": "services",
                "namespace": meta::namespace(service), "name": meta::name(service),
            }},
        })
    }

    /// Fills in the addresses that `service` lacks and returns the new ones.
    fn allocate_addresses(&self, service: &mut Value, from: usize) -> Result<Vec<IpAddr>, Status> {
        let families: Vec<String> = families::ip_families(service);
        let mut ips = cluster_ips(service);
        let mut allocated = Vec::new();
        for (index, family) in families.iter().enumerate().skip(from) {
            let Some(range) = self.range_of(family) else { continue };
            let usable = self.usable_ranges(*range);
            let specified = ips.get(index).cloned().unwrap_or_default();
            let address = if specified.is_empty() {
                let is_taken = |address| self.is_allocated(address) || allocated.contains(&address);
                let free = usable.iter().find_map(|range| range.pick(is_taken));
                free.ok_or_else(|| {
                    let name = quote(meta::name(service));
                    Status::internal(format!("failed to allocate a serviceIP for Service {name}: range is full"))
                })?
            } else {
                let requested: IpAddr = specified
                    .parse()
                    .map_err(|_| Status::internal(format!("failed to parse service IP {specified:?}")))?;
                let reason = if !usable.iter().any(|range| range.contains(requested)) {
                    Some(format!(
                        "the provided IP ({requested}) is not in the valid range. The range of valid IPs is {range}"
                    ))
                } else {
                    self.is_allocated(requested).then(|| "provided IP is already allocated".to_owned())
                };
                if let Some(reason) = reason {
                    let path = Path::new("spec").child("clusterIPs");
                    let error = field::invalid(&path, &ips, format!("failed to allocate IP {specified}: {reason}"));
                    return Err(invalid(service, error));
                }
                requested
            };
            if index < ips.len() {
                ips[index] = address.to_string();
            } else {
                ips.push(address.to_string());
            }
            allocated.push(address);
        }
        set_cluster_ips(service, &ips);
        Ok(allocated)
    }

    fn linked_writes(&self, service: &Value, addresses: &[IpAddr], ports: &[u16]) -> Vec<LinkedWrite> {
        let addresses = addresses.iter().map(|address| LinkedWrite::Create {
            kind: self.addresses.clone(),
            namespace: String::new(),
            object: self.ip_address_object(*address, service),
        });
        let ports = ports.iter().map(|port| LinkedWrite::Create {
            kind: self.reservations.clone(),
            namespace: String::new(),
            object: ports::reservation(*port, service),
        });
        addresses.chain(ports).collect()
    }

    fn release_writes(&self, addresses: &[String], ports: &[u16]) -> Vec<LinkedWrite> {
        let delete =
            |kind: &Arc<Kind>, name: String| LinkedWrite::Delete { kind: kind.clone(), namespace: String::new(), name };
        let addresses = addresses.iter().map(|address| delete(&self.addresses, address.clone()));
        let ports = ports.iter().map(|port| delete(&self.reservations, port.to_string()));
        addresses.chain(ports).collect()
    }

    fn port_in_use(&self, port: u16) -> bool {
        let services = self.objects.reader().list(&self.services, None);
        services.iter().any(|service| ports::allocated_ports(&service.value()).contains(&port))
    }

    fn invalid_port(service: &Value, index: usize, port: i64, reason: &str) -> Status {
        let path = Path::new("spec").child("ports").index(index).child("nodePort");
        invalid(service, field::invalid(&path, &port, reason))
    }
}

/// Every address that a Service holds.
#[must_use]
pub(crate) fn addresses_of(service: &Value) -> Vec<String> {
    if has_cluster_ip(service) && !is_headless(service) { cluster_ips(service) } else { Vec::new() }
}

fn invalid(service: &Value, error: field::Error) -> Status {
    Status::invalid(&GroupVersionKind::new("", "v1", "Service"), meta::name(service), vec![error])
}

#[async_trait]
impl LinkedWrites for Allocator {
    async fn create(&self, _context: &Context, object: &mut Value, dry_run: bool) -> Result<Vec<LinkedWrite>, Status> {
        spec::normalize_cluster_ips(object, None);
        families::init_ip_families(object, None, &self.ranges)?;
        let mut addresses = Vec::new();
        // `clusterIPs` without `clusterIP` is left for validation to reject.
        let lacks_primary_ip =
            object["spec"]["clusterIP"].as_str().is_none_or(str::is_empty) && !cluster_ips(object).is_empty();
        if has_cluster_ip(object) && !is_headless(object) && !lacks_primary_ip {
            addresses = self.allocate_addresses(object, 0)?;
        }
        let mut ports = Vec::new();
        if may_have_node_ports(object) {
            ports = self.allocate_ports(object, &[])?;
        }
        if needs_health_check_port(object) {
            ports.extend(self.allocate_health_check_port(object, &ports)?);
        }
        Ok(if dry_run { Vec::new() } else { self.linked_writes(object, &addresses, &ports) })
    }

    async fn update(
        &self,
        _context: &Context,
        new: &mut Value,
        old: &Value,
        dry_run: bool,
    ) -> Result<Vec<LinkedWrite>, Status> {
        spec::preserve_allocated(new, old);
        spec::normalize_cluster_ips(new, Some(old));
        families::init_ip_families(new, Some(old), &self.ranges)?;

        let old_addresses = addresses_of(old);
        let mut addresses = Vec::new();
        if has_cluster_ip(new) && !is_headless(new) {
            let first_new = if has_cluster_ip(old) { old_addresses.len() } else { 0 };
            if is_headless(old) && has_cluster_ip(old) {
                // A headless Service must stay headless. Validation reports that with its own message.
            } else {
                addresses = self.allocate_addresses(new, first_new)?;
            }
        }
        let new_addresses = addresses_of(new);
        // Validation rejects a change to an immutable address, so nothing is released.
        let released: Vec<String> = old_addresses.iter().skip(new_addresses.len()).cloned().collect();

        let old_ports = ports::allocated_ports(old);
        let mut ports = Vec::new();
        if may_have_node_ports(new) {
            ports = self.allocate_ports(new, &ports::specified_ports(old))?;
        }
        if needs_health_check_port(new) && !needs_health_check_port(old) {
            ports.extend(self.allocate_health_check_port(new, &ports)?);
        }
        let new_ports = ports::allocated_ports(new);
        let unused: Vec<u16> = old_ports.into_iter().filter(|port| !new_ports.contains(port)).collect();
        if dry_run {
            return Ok(Vec::new());
        }
        let mut linked_writes = self.linked_writes(new, &addresses, &ports);
        linked_writes.extend(self.release_writes(&released, &unused));
        Ok(linked_writes)
    }

    fn delete(&self, old: &Value) -> Vec<LinkedWrite> {
        self.release_writes(&addresses_of(old), &ports::allocated_ports(old))
    }
}
