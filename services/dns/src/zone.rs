//! Computes the cluster's DNS records. No I/O.
//!
//! Records follow Kubernetes' DNS-based service discovery 1.1.0, and `CoreDNS` where that is silent: an endpoint without a
//! hostname is named by its address, an SRV query for a Service returns all its ports, the endpoints of a Service with a
//! cluster IP have names too, and unknown reverse names are forwarded.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::ProtoError;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::Service;

use crate::view::{self, Port, Target, World};

/// The specification's version, served at `dns-version.<domain>`.
const SCHEMA: &str = "1.1.0";
/// The TTL of that record, in seconds.
const SCHEMA_TTL: u32 = 28_800;
/// The maximum length of a CNAME chain.
const MAX_CNAME_CHAIN: usize = 8;

/// How Pod names of the form `10-244-0-7.<namespace>.pod.<domain>` are resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum PodNames {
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
pub struct Options {
    /// The cluster's domain.
    pub domain: Name,
    /// The TTL of records, in seconds.
    pub ttl: u32,
    /// The address that Pods query, served as `ns.dns.<domain>`.
    pub server: IpAddr,
    /// How Pod names are served.
    pub pod_names: PodNames,
}

/// The cluster's domain.
#[derive(Clone, Debug)]
pub struct Zone {
    options: Options,
    /// `ns.dns.<domain>`.
    server: Name,
    /// `hostmaster.<domain>`.
    contact: Name,
    world: World,
}

/// The zone's answer to a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// The name does not exist. Otherwise it does, even if it has no record of the type.
    pub missing: bool,
    /// The records, preceded by the CNAMEs that led to them.
    pub records: Vec<Record>,
    /// The addresses of the records' targets.
    pub additional: Vec<Record>,
    /// The name outside the cluster that the last CNAME points to.
    pub outside: Option<Name>,
}

/// The data at a name.
enum Held {
    /// A CNAME to another name.
    Alias(Name),
    /// Records of the queried type, and the addresses of their targets.
    Data(Vec<RData>, Vec<(Name, IpAddr)>),
}

impl Held {
    /// The name exists, but has no record of the type.
    fn nothing() -> Self {
        Self::Data(Vec::new(), Vec::new())
    }

    /// The addresses that match the queried type, without duplicates.
    fn addresses(all: impl IntoIterator<Item = IpAddr>, kind: RecordType) -> Self {
        let is_requested = |address: &IpAddr| match kind {
            RecordType::A => address.is_ipv4(),
            RecordType::AAAA => address.is_ipv6(),
            _ => false,
        };
        let mut addresses: Vec<IpAddr> = all.into_iter().filter(is_requested).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Self::Data(addresses.into_iter().map(address_data).collect(), Vec::new())
    }
}

impl Zone {
    /// Creates the zone for this world.
    ///
    /// # Errors
    /// The domain is too long to have names under it.
    pub fn new(options: Options, world: World) -> Result<Self, ProtoError> {
        let server = Name::from_ascii("ns.dns")?.append_domain(&options.domain)?;
        let contact = Name::from_ascii("hostmaster")?.append_domain(&options.domain)?;
        Ok(Self { options, server, contact, world })
    }

    /// The domain.
    #[must_use]
    pub fn domain(&self) -> &Name {
        &self.options.domain
    }

    /// Answers a query. Returns `None` if the name does not belong to the cluster.
    #[must_use]
    pub fn answer(&self, name: &Name, kind: RecordType) -> Option<Answer> {
        if !self.domain().zone_of(name) {
            return if kind == RecordType::PTR { self.reverse(name) } else { None };
        }
        let mut answer = Answer::default();
        let mut name = name.clone();
        while answer.records.len() < MAX_CNAME_CHAIN {
            match self.held(&name, kind) {
                None => {
                    answer.missing = true;
                    return Some(answer);
                }
                Some(Held::Data(data, named)) => {
                    answer.records.extend(data.into_iter().map(|data| self.record(name.clone(), data)));
                    let named = named.into_iter().map(|(name, address)| self.record(name, address_data(address)));
                    answer.additional.extend(named);
                    return Some(answer);
                }
                Some(Held::Alias(target)) => {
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
    pub fn authority(&self) -> Record {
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
    fn held(&self, name: &Name, kind: RecordType) -> Option<Held> {
        let own = name.iter().count() - self.domain().iter().count();
        let labels: Vec<String> =
            name.iter().take(own).map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        match labels[..] {
            [] => Some(self.apex(kind)),
            ["dns-version"] if kind == RecordType::TXT => {
                Some(Held::Data(vec![RData::TXT(TXT::try_from(SCHEMA.to_owned()).ok()?)], Vec::new()))
            }
            ["dns-version" | "dns" | "svc" | "pod"] => Some(Held::nothing()),
            ["ns", "dns"] => Some(Held::addresses([self.options.server], kind)),
            [namespace, "svc" | "pod"] => self.world.has_namespace(namespace).then(Held::nothing),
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

    fn apex(&self, kind: RecordType) -> Held {
        match kind {
            RecordType::SOA => Held::Data(vec![self.soa()], Vec::new()),
            RecordType::NS => {
                let named = vec![(self.server.clone(), self.options.server)];
                Held::Data(vec![RData::NS(NS(self.server.clone()))], named)
            }
            _ => Held::nothing(),
        }
    }

    fn pod(&self, label: &str, namespace: &str, kind: RecordType) -> Option<Held> {
        let address = view::labelled_address(label)?;
        let known = match self.options.pod_names {
            PodNames::Disabled => false,
            PodNames::Insecure => self.world.has_namespace(namespace),
            PodNames::Verified => self.world.has_pod(namespace, address),
        };
        known.then(|| Held::addresses([address], kind))
    }

    fn service(&self, service: &str, namespace: &str, kind: RecordType) -> Option<Held> {
        if let Some(target) = external_name(self.world.service(namespace, service)?.as_ref()) {
            return target.map(Held::Alias);
        }
        let targets = self.targets(service, namespace)?;
        Some(self.led_to(&targets, service, namespace, kind))
    }

    /// An endpoint of a Service, by its hostname or address.
    fn endpoint(&self, label: &str, service: &str, namespace: &str, kind: RecordType) -> Option<Held> {
        if external_name(self.world.service(namespace, service)?.as_ref()).is_some() {
            return None;
        }
        let all = self.world.shared_endpoints(namespace, service);
        let targets: Vec<Target> =
            all.iter().filter(|target| target.label.as_deref() == Some(label)).cloned().collect();
        (!targets.is_empty()).then(|| self.led_to(&targets, service, namespace, kind))
    }

    /// `_tcp.<service>` has no records, but there are names under it.
    fn protocol(&self, protocol: &str, service: &str, namespace: &str) -> Option<Held> {
        let targets = self.targets(service, namespace)?;
        let mut ports = targets.iter().flat_map(|target| target.ports.iter());
        ports.any(|port| !port.name.is_empty() && port.protocol == protocol).then(Held::nothing)
    }

    fn port(&self, name: &str, protocol: &str, service: &str, namespace: &str, kind: RecordType) -> Option<Held> {
        let targets = self.targets(service, namespace)?;
        let wanted = |port: &Port| !name.is_empty() && port.name == name && port.protocol == protocol;
        if !targets.iter().any(|target| target.ports.iter().any(wanted)) {
            return None;
        }
        Some(match kind {
            RecordType::SRV => self.srv(&targets, service, namespace, wanted),
            _ => Held::nothing(),
        })
    }

    /// A Service's targets; `None` if it has no name, like a headless Service without ready endpoints.
    fn targets(&self, service: &str, namespace: &str) -> Option<Arc<[Target]>> {
        let object = self.world.service(namespace, service)?;
        if external_name(&object).is_some() {
            return None;
        }
        let own = view::cluster_targets(&object);
        let targets = if own.is_empty() { self.world.shared_endpoints(namespace, service) } else { own.into() };
        (!targets.is_empty()).then_some(targets)
    }

    /// The addresses of targets, or all their ports.
    fn led_to(&self, targets: &[Target], service: &str, namespace: &str, kind: RecordType) -> Held {
        match kind {
            RecordType::SRV => self.srv(targets, service, namespace, |_| true),
            _ => Held::addresses(targets.iter().map(|target| target.address), kind),
        }
    }

    /// The SRV records of targets, for the ports that are wanted.
    fn srv(&self, targets: &[Target], service: &str, namespace: &str, wanted: impl Fn(&Port) -> bool) -> Held {
        let mut listening = Vec::new();
        let mut named = Vec::new();
        for target in targets {
            let mut ports = target.ports.iter().filter(|port| wanted(port)).peekable();
            if ports.peek().is_some()
                && let Some(name) = self.name_of(target.label.as_deref(), service, namespace)
            {
                listening.extend(ports.map(|port| (name.clone(), port.number)));
                named.push((name, target.address));
            }
        }
        // Targets of one name differ in their address only.
        listening.sort();
        listening.dedup();
        named.sort();
        named.dedup();
        let weight = u16::try_from(100 / listening.len().max(1)).unwrap_or(1).max(1);
        let record = |(target, port)| RData::SRV(SRV::new(0, weight, port, target));
        Held::Data(listening.into_iter().map(record).collect(), named)
    }

    /// The names of an address: that of the Service with this cluster IP, or else those of the endpoints that have it.
    fn reverse(&self, name: &Name) -> Option<Answer> {
        let network = name.parse_arpa_name().ok().filter(|network| network.prefix_len() == network.max_prefix_len())?;
        let address = network.addr();
        let targets: Vec<Name> = match self.world.service_at(address) {
            Some((namespace, service)) => self.name_of(None, &service, &namespace).into_iter().collect(),
            None => {
                let endpoints = self.world.endpoints_at(address);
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
