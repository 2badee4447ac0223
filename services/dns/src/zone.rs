//! Computes the cluster's DNS records. No I/O.
//!
//! Records follow Kubernetes' DNS-based service discovery 1.1.0, and `CoreDNS` where that is silent: an endpoint
//! without a hostname is named by its address, an SRV query for a Service returns all its ports, the endpoints of a
//! Service with a cluster IP have names too, and unknown reverse names are forwarded.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::ProtoError;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::Service;

use crate::view::{self, ClusterState, Port, Target};

/// The version of Kubernetes' DNS schema, served at `dns-version.<domain>`.
const SCHEMA_VERSION: &str = "1.1.0";
/// The TTL of that record, in seconds.
const SCHEMA_TTL: u32 = 28_800;
/// The maximum length of a CNAME chain.
const MAX_CNAME_CHAIN: usize = 8;

/// How Pod names of the form `10-244-0-7.<namespace>.pod.<domain>` are resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum PodNames {
    /// Do not resolve Pod names.
    Disabled,
    /// Resolve every address in every namespace, whether or not the Pod exists.
    #[default]
    Insecure,
    /// Resolve only the addresses of existing Pods.
    Verified,
}

/// The zone's options.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The cluster's domain.
    pub(crate) domain: Name,
    /// The TTL of records, in seconds.
    pub(crate) ttl: u32,
    /// The address that Pods query, served as `ns.dns.<domain>`.
    pub(crate) server: IpAddr,
    /// How Pod names are served.
    pub(crate) pod_names: PodNames,
}

/// The DNS zone of the cluster's domain.
#[derive(Clone, Debug)]
pub(crate) struct Zone {
    options: Options,
    /// `ns.dns.<domain>`.
    server: Name,
    /// `hostmaster.<domain>`.
    contact: Name,
    cluster: ClusterState,
}

/// The zone's answer to a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Answer {
    /// The name does not exist (NXDOMAIN). If false, the name exists even if it has no record of the type (NODATA).
    pub(crate) missing: bool,
    /// The records, preceded by the CNAMEs that led to them.
    pub(crate) records: Vec<Record>,
    /// The addresses of the records' targets.
    pub(crate) additional: Vec<Record>,
    /// The external name that the last CNAME points to, which must be resolved upstream.
    pub(crate) outside: Option<Name>,
}

/// The data at a name.
enum NameData {
    /// A CNAME to another name.
    Alias(Name),
    /// Records of the queried type, and the addresses of their targets.
    Data(Vec<RData>, Vec<(Name, IpAddr)>),
}

impl NameData {
    /// The name exists, but has no record of the type.
    fn no_data() -> Self {
        Self::Data(Vec::new(), Vec::new())
    }

    /// The addresses that match the queried type, without duplicates.
    fn addresses(candidates: impl IntoIterator<Item = IpAddr>, kind: RecordType) -> Self {
        let is_requested = |address: &IpAddr| match kind {
            RecordType::A => address.is_ipv4(),
            RecordType::AAAA => address.is_ipv6(),
            _ => false,
        };
        let mut addresses: Vec<IpAddr> = candidates.into_iter().filter(is_requested).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Self::Data(addresses.into_iter().map(address_data).collect(), Vec::new())
    }
}

impl Zone {
    /// Creates the zone for this cluster state.
    ///
    /// # Errors
    /// The domain is too long to have names under it.
    pub(crate) fn new(options: Options, cluster: ClusterState) -> Result<Self, ProtoError> {
        let server = Name::from_ascii("ns.dns")?.append_domain(&options.domain)?;
        let contact = Name::from_ascii("hostmaster")?.append_domain(&options.domain)?;
        Ok(Self { options, server, contact, cluster })
    }

    /// The domain.
    #[must_use]
    pub(crate) fn domain(&self) -> &Name {
        &self.options.domain
    }

    /// Answers a query. Returns `None` if the name does not belong to the cluster.
    #[must_use]
    pub(crate) fn answer(&self, name: &Name, kind: RecordType) -> Option<Answer> {
        if !self.domain().zone_of(name) {
            return if kind == RecordType::PTR { self.reverse(name) } else { None };
        }
        let mut answer = Answer::default();
        let mut name = name.clone();
        while answer.records.len() < MAX_CNAME_CHAIN {
            match self.lookup(&name, kind) {
                None => {
                    answer.missing = true;
                    return Some(answer);
                }
                Some(NameData::Data(data, additional)) => {
                    answer.records.extend(data.into_iter().map(|data| self.record(name.clone(), data)));
                    let additional =
                        additional.into_iter().map(|(name, address)| self.record(name, address_data(address)));
                    answer.additional.extend(additional);
                    return Some(answer);
                }
                Some(NameData::Alias(target)) => {
                    answer.records.push(self.record(name, RData::CNAME(CNAME(target.clone()))));
                    if kind == RecordType::CNAME {
                        return Some(answer);
                    }
                    if !self.domain().zone_of(&target) {
                        answer.outside = Some(target);
                        return Some(answer);
                    }
                    name = target;
                }
            }
        }
        Some(answer)
    }

    /// The SOA record for negative responses, which sets how long they may be cached.
    #[must_use]
    pub(crate) fn authority(&self) -> Record {
        self.record(self.domain().clone(), self.soa())
    }

    fn record(&self, name: Name, data: RData) -> Record {
        let ttl = if matches!(data, RData::TXT(_)) { SCHEMA_TTL } else { self.options.ttl };
        Record::from_rdata(name, ttl, data)
    }

    fn soa(&self) -> RData {
        // The zone is never transferred, so its serial is meaningless.
        let (server, contact) = (self.server.clone(), self.contact.clone());
        RData::SOA(SOA::new(server, contact, 1, 7200, 1800, 86_400, self.options.ttl))
    }

    /// The name of a Service, or of an endpoint under it; `None` if it would be too long.
    fn name_of(&self, label: Option<&str>, service: &str, namespace: &str) -> Option<Name> {
        let labels = label.into_iter().chain([service, namespace, "svc"]).map(str::as_bytes);
        Name::from_labels(labels.chain(self.domain().iter())).ok()
    }

    /// Looks up a name in the domain; `None` if it does not exist.
    fn lookup(&self, name: &Name, kind: RecordType) -> Option<NameData> {
        let label_count = name.iter().count() - self.domain().iter().count();
        let labels: Vec<String> =
            name.iter().take(label_count).map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        match labels[..] {
            [] => Some(self.apex(kind)),
            ["dns-version"] if kind == RecordType::TXT => {
                Some(NameData::Data(vec![RData::TXT(TXT::try_from(SCHEMA_VERSION.to_owned()).ok()?)], Vec::new()))
            }
            ["dns-version" | "dns" | "svc" | "pod"] => Some(NameData::no_data()),
            ["ns", "dns"] => Some(NameData::addresses([self.options.server], kind)),
            [namespace, "svc" | "pod"] => self.cluster.has_namespace(namespace).then(NameData::no_data),
            [pod, namespace, "pod"] => self.pod(pod, namespace, kind),
            [service, namespace, "svc"] => self.service(service, namespace, kind),
            [label, service, namespace, "svc"] => match label.strip_prefix('_') {
                Some(protocol) => self.protocol(protocol, service, namespace),
                None => self.endpoint(label, service, namespace, kind),
            },
            [port, protocol, service, namespace, "svc"] => {
                self.port(port.strip_prefix('_')?, protocol.strip_prefix('_')?, service, namespace, kind)
            }
            _ => None,
        }
    }

    fn apex(&self, kind: RecordType) -> NameData {
        match kind {
            RecordType::SOA => NameData::Data(vec![self.soa()], Vec::new()),
            RecordType::NS => {
                let additional = vec![(self.server.clone(), self.options.server)];
                NameData::Data(vec![RData::NS(NS(self.server.clone()))], additional)
            }
            _ => NameData::no_data(),
        }
    }

    fn pod(&self, label: &str, namespace: &str, kind: RecordType) -> Option<NameData> {
        let address = view::parse_address_label(label)?;
        let exists = match self.options.pod_names {
            PodNames::Disabled => false,
            PodNames::Insecure => self.cluster.has_namespace(namespace),
            PodNames::Verified => self.cluster.has_pod(namespace, address),
        };
        exists.then(|| NameData::addresses([address], kind))
    }

    fn service(&self, service: &str, namespace: &str, kind: RecordType) -> Option<NameData> {
        if let Some(target) = external_name(self.cluster.service(namespace, service)?.as_ref()) {
            return target.map(NameData::Alias);
        }
        let targets = self.targets(service, namespace)?;
        Some(self.target_records(&targets, service, namespace, kind))
    }

    /// An endpoint of a Service, by its hostname or address.
    fn endpoint(&self, label: &str, service: &str, namespace: &str, kind: RecordType) -> Option<NameData> {
        if external_name(self.cluster.service(namespace, service)?.as_ref()).is_some() {
            return None;
        }
        let endpoints = self.cluster.endpoints(namespace, service);
        let targets: Vec<Target> =
            endpoints.iter().filter(|target| target.label.as_deref() == Some(label)).cloned().collect();
        (!targets.is_empty()).then(|| self.target_records(&targets, service, namespace, kind))
    }

    /// `_tcp.<service>` has no records, but there are names under it.
    fn protocol(&self, protocol: &str, service: &str, namespace: &str) -> Option<NameData> {
        let targets = self.targets(service, namespace)?;
        let mut ports = targets.iter().flat_map(|target| target.ports.iter());
        ports.any(|port| !port.name.is_empty() && port.protocol == protocol).then(NameData::no_data)
    }

    fn port(&self, name: &str, protocol: &str, service: &str, namespace: &str, kind: RecordType) -> Option<NameData> {
        let targets = self.targets(service, namespace)?;
        let is_requested = |port: &Port| !name.is_empty() && port.name == name && port.protocol == protocol;
        if !targets.iter().any(|target| target.ports.iter().any(is_requested)) {
            return None;
        }
        Some(match kind {
            RecordType::SRV => self.srv(&targets, service, namespace, is_requested),
            _ => NameData::no_data(),
        })
    }

    /// A Service's targets; `None` if it has no name, like a headless Service without ready endpoints.
    fn targets(&self, service: &str, namespace: &str) -> Option<Arc<[Target]>> {
        let object = self.cluster.service(namespace, service)?;
        if external_name(&object).is_some() {
            return None;
        }
        let cluster_targets = view::cluster_targets(&object);
        let targets = if cluster_targets.is_empty() {
            self.cluster.endpoints(namespace, service)
        } else {
            cluster_targets.into()
        };
        (!targets.is_empty()).then_some(targets)
    }

    /// The addresses of targets, or all their ports.
    fn target_records(&self, targets: &[Target], service: &str, namespace: &str, kind: RecordType) -> NameData {
        match kind {
            RecordType::SRV => self.srv(targets, service, namespace, |_| true),
            _ => NameData::addresses(targets.iter().map(|target| target.address), kind),
        }
    }

    /// The SRV records of targets, for the requested ports.
    fn srv(
        &self,
        targets: &[Target],
        service: &str,
        namespace: &str,
        is_requested: impl Fn(&Port) -> bool,
    ) -> NameData {
        let mut host_ports = Vec::new();
        let mut additional = Vec::new();
        for target in targets {
            let mut ports = target.ports.iter().filter(|port| is_requested(port)).peekable();
            if ports.peek().is_some()
                && let Some(name) = self.name_of(target.label.as_deref(), service, namespace)
            {
                host_ports.extend(ports.map(|port| (name.clone(), port.number)));
                additional.push((name, target.address));
            }
        }
        // Targets of one name differ in their address only.
        host_ports.sort();
        host_ports.dedup();
        additional.sort();
        additional.dedup();
        let weight = u16::try_from(100 / host_ports.len().max(1)).unwrap_or(1).max(1);
        let record = |(target, port)| RData::SRV(SRV::new(0, weight, port, target));
        NameData::Data(host_ports.into_iter().map(record).collect(), additional)
    }

    /// The names of an address: that of the Service with this cluster IP, or else those of the endpoints that have it.
    fn reverse(&self, name: &Name) -> Option<Answer> {
        let network = name.parse_arpa_name().ok().filter(|network| network.prefix_len() == network.max_prefix_len())?;
        let address = network.addr();
        let targets: Vec<Name> = match self.cluster.service_at(address) {
            Some((namespace, service)) => self.name_of(None, &service, &namespace).into_iter().collect(),
            None => {
                let endpoints = self.cluster.endpoints_at(address);
                endpoints.iter().filter_map(|(ns, service, label)| self.name_of(Some(label), service, ns)).collect()
            }
        };
        let record = |target| self.record(name.clone(), RData::PTR(PTR(target)));
        let records: Vec<Record> = targets.into_iter().map(record).collect();
        (!records.is_empty()).then(|| Answer { records, ..Answer::default() })
    }
}

/// Whether a Service is of type ExternalName, and its target. A target that looks like an address is invalid.
fn external_name(service: &Service) -> Option<Option<Name>> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"))?;
    let text = spec.external_name.as_deref().unwrap_or_default();
    let mut name = Name::from_ascii(text).ok().filter(|name| !name.is_root() && text.parse::<IpAddr>().is_err());
    if let Some(name) = &mut name {
        name.set_fqdn(true);
    }
    Some(name)
}

fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    }
}
