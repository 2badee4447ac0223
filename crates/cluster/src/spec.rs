//! The cluster specification: the file of `trireme up --config`, and `cluster.json` in a state directory.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use anyhow::{anyhow, bail, ensure};
use serde::{Deserialize, Deserializer, Serialize, de};
use trireme_machinery::names;

pub use crate::address_range::AddressRange;
pub use crate::network::{DEFAULT_POD_CIDR, IpFamily, Network, ProxyMode, Ranges, bridge_ipv6};
use crate::{Replacements, Setting, backup::Backup, containerd::Containerd, yaml::Document};

/// The version of the format.
const VERSION: u32 = 1;
/// The file in the state directory with the logins of [`Spec::docker_login`].
pub const DOCKER_LOGIN_FILE: &str = "docker-login.json";
/// The domain of Service names.
pub(crate) const CLUSTER_DOMAIN: &str = "cluster.local";

/// The user's choices for a cluster, as one of its hosts applies them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, schemars(title = "Trireme cluster specification", extend("required" = ["version"])))]
pub struct Spec {
    /// The version of this format.
    #[cfg_attr(test, schemars(extend("enum" = [VERSION])))]
    version: u32,
    /// The number of nodes on this host.
    #[cfg_attr(test, schemars(range(min = 0, max = 100)))]
    #[serde(deserialize_with = "in_range::<_, 0, 100>")]
    pub nodes: u8,
    /// The number of simulated nodes, whose Pods become Ready without running. It needs `nodes: 0`.
    #[cfg_attr(test, schemars(range(min = 0, max = 100)))]
    #[serde(deserialize_with = "in_range::<_, 0, 100>", skip_serializing_if = "is_zero")]
    pub simulated_nodes: u8,
    /// The number of controller workers on this host.
    #[cfg_attr(test, schemars(range(min = 1, max = 16)))]
    #[serde(deserialize_with = "in_range::<_, 1, 16>")]
    pub controllers: u8,
    /// The number of store members on this host. It is fixed when the cluster is created, by default at 1.
    #[cfg_attr(test, schemars(extend("enum" = [1, 3, 5, null])))]
    #[serde(deserialize_with = "store_members", skip_serializing_if = "Option::is_none")]
    pub store_members: Option<u8>,
    /// The failure domain of this machine, which becomes its nodes' label `topology.kubernetes.io/zone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// How clients reach the API server.
    pub api: Api,
    /// Address ranges, and the implementation of Services.
    pub network: Network,
    /// The OTLP/gRPC endpoint for traces.
    #[serde(deserialize_with = "otlp_endpoint", skip_serializing_if = "Option::is_none")]
    pub otlp: Option<String>,
    /// Whether the StorageClass `local-path` is installed.
    pub default_storage_class: bool,
    /// Whether the metrics server runs.
    pub metrics_server: bool,
    /// Whether the recorder runs.
    pub recorder: bool,
    /// Whether the web console runs.
    pub console: bool,
    /// A directory of image archives to import.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images: Option<PathBuf>,
    /// Whether `up` gives the nodes the user's own registry logins, from Docker's configuration and credential helpers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub docker_login: bool,
    /// A directory of manifests to apply at every start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifests: Option<PathBuf>,
    /// Whether Traefik is installed, for Ingresses and the Gateway API.
    pub ingress: bool,
    /// A directory with the Gateway API's CRDs, which are otherwise downloaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway_api_crds: Option<PathBuf>,
    /// The loopback port of the local image registry. Without a port, no registry runs.
    #[cfg_attr(test, schemars(range(min = 1024, max = 65535)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry: Option<u16>,
    /// The options of the nodes' containerd.
    pub containerd: Containerd,
    /// The built-in components that are replaced.
    pub components: Replacements,
    /// Scheduled backups. Each machine of the control plane takes its own.
    #[serde(skip_serializing_if = "crate::backup::is_default")]
    pub backup: Backup,
    /// Flags of services, each as `SERVICE.FLAG=VALUE`, such as `kubelet.max-pods=50`.
    pub set: Vec<Setting>,
}

/// How clients reach the API server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Api {
    /// The API server's port. The default is the cluster's previous port, else 6443, else a free port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Additional DNS names and addresses for the API server's certificate.
    pub names: Vec<String>,
    /// A free address of the machines' LAN, which one healthy machine of the control plane holds.
    #[serde(deserialize_with = "ipv4_address", skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
}

// === impl Spec ===

impl Default for Spec {
    fn default() -> Self {
        Self {
            version: VERSION,
            nodes: 1,
            simulated_nodes: 0,
            controllers: 1,
            store_members: None,
            zone: None,
            api: Api::default(),
            network: Network::default(),
            otlp: None,
            default_storage_class: true,
            metrics_server: true,
            recorder: true,
            console: true,
            images: None,
            docker_login: false,
            manifests: None,
            ingress: false,
            gateway_api_crds: None,
            registry: None,
            containerd: Containerd::default(),
            components: Replacements::default(),
            backup: Backup::default(),
            set: Vec::new(),
        }
    }
}

impl Spec {
    /// Parses YAML or JSON.
    ///
    /// # Errors
    /// The syntax is invalid, the version is missing or unknown, or a field is unknown or invalid. The error names the
    /// line and the field, and quotes no value.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        #[derive(Default, Deserialize)]
        struct Versioned {
            version: Option<u32>,
        }
        let document = Document::parse(text)?;
        match document.peek() {
            // Reading all fields reports a malformed version.
            Some(Versioned { version: Some(VERSION) }) | None => document.read(),
            Some(Versioned { version: Some(version) }) => {
                bail!("version {version} is unknown; this release reads version {VERSION}")
            }
            Some(Versioned { version: None }) => bail!("the specification needs `version: {VERSION}`"),
        }
    }

    /// Takes the address ranges from the specification of the existing cluster, and validates the result.
    ///
    /// # Errors
    /// A range differs from the existing cluster's, is too small or too large, or overlaps the other.
    pub fn resolve(mut self, existing: Option<&Self>) -> anyhow::Result<Self> {
        self.network = self.network.resolve(existing.map(|existing| &existing.network))?;
        let is_in_pool = |address| self.network.load_balancer_pool.is_some_and(|pool| pool.contains(address));
        ensure!(!self.api.address.is_some_and(is_in_pool), "api.address is in the loadBalancerPool");
        ensure!(
            self.nodes <= 1 || !self.is_disabled("containerd"),
            "an external container runtime serves one node, not {}",
            self.nodes
        );
        self.zone.as_deref().map(parse_zone).transpose().map_err(|error| anyhow!("zone: {error}"))?;
        ensure!(self.registry.is_none_or(|port| port >= 1024), "the registry needs a port from 1024 to 65535");
        ensure!(self.ingress || self.gateway_api_crds.is_none(), "gatewayApiCrds needs `ingress: true`");
        self.backup.validate()?;
        self.check_simulation(existing)?;
        for name in &self.api.names {
            let is_dns_name = names::is_dns1123_subdomain(name.strip_prefix("*.").unwrap_or(name)).is_empty();
            ensure!(is_dns_name || name.parse::<IpAddr>().is_ok(), "api.names: {name:?} is no DNS name or IP address");
        }
        Ok(self)
    }

    /// Rejects what simulated nodes cannot do.
    fn check_simulation(&self, existing: Option<&Self>) -> anyhow::Result<()> {
        // Their Pods have a status that no kubelet has reported, and their volumes have no files.
        let was_simulated = existing.is_some_and(|existing| existing.simulated_nodes > 0);
        ensure!(
            !was_simulated || self.nodes == 0 && self.simulated_nodes > 0,
            "this cluster has simulated nodes, and keeps them; for real nodes, run `trireme delete` first, or start \
             another cluster with --name"
        );
        if self.simulated_nodes == 0 {
            return Ok(());
        }

        ensure!(self.nodes == 0, "a cluster has real or simulated nodes, not both; simulatedNodes needs `nodes: 0`");
        let [pods, _] = self.network.ranges()?;
        for (is_requested, feature) in [
            (self.ingress, "an ingress controller"),
            (self.registry.is_some(), "a registry"),
            (self.docker_login, "a Docker login"),
            (!self.default_storage_class, "a cluster without a default StorageClass"),
            (pods.to_string() != DEFAULT_POD_CIDR, "IPv6, or another podCIDR"),
        ] {
            ensure!(!is_requested, "simulated nodes do not support {feature}");
        }
        Ok(())
    }

    /// Whether a component is switched off or replaced.
    #[must_use]
    pub fn is_disabled(&self, component: &str) -> bool {
        match component {
            "metrics-server" => !self.metrics_server,
            "recorder" => !self.recorder,
            "console" => !self.console,
            "simulator" => self.simulated_nodes == 0,
            _ => self.components.replaces(component),
        }
    }

    /// The last value that the user set for a flag of a service.
    #[must_use]
    pub fn setting(&self, service: &str, flag: &str) -> Option<&str> {
        let setting = self.set.iter().rfind(|setting| setting.service == service && setting.flag == flag);
        setting.map(|setting| setting.value.as_str())
    }
}

/// Validates a collector's URL early, since the services would reject it only after starting.
///
/// # Errors
/// It is not an http or https URL.
pub fn parse_otlp_endpoint(text: &str) -> Result<String, String> {
    let is_valid = |url: http::Uri| {
        matches!(url.scheme_str(), Some("http" | "https")) && url.host().is_some_and(|host| !host.is_empty())
    };
    match text.parse().is_ok_and(is_valid) {
        true => Ok(text.to_owned()),
        false => Err("expected an http or https URL, such as http://127.0.0.1:4317".to_owned()),
    }
}

/// Parses the name of a zone.
///
/// # Errors
/// It is no label value.
pub fn parse_zone(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty() && names::is_label_value(text).is_empty();
    is_valid.then(|| text.to_owned()).ok_or_else(|| "expected a label value, such as rack-1".to_owned())
}

/// Parses a number of store members.
///
/// # Errors
/// It is not 1, 3 or 5.
pub fn parse_store_members(text: &str) -> Result<u8, String> {
    match text.parse() {
        Ok(n @ (1 | 3 | 5)) => Ok(n),
        _ => Err("expected 1, 3 or 5".to_owned()),
    }
}

fn is_zero(count: &u8) -> bool {
    *count == 0
}

fn otlp_endpoint<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    text.map(|text| parse_otlp_endpoint(&text)).transpose().map_err(de::Error::custom)
}

fn ipv4_address<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Ipv4Addr>, D::Error> {
    let address = Option::<Ipv4Addr>::deserialize(input);
    address.map_err(|_| de::Error::custom("expected an IPv4 address, such as 192.0.2.100"))
}

fn store_members<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u8>, D::Error> {
    // A value of another type gets the same error as a wrong number.
    let count = Option::<i64>::deserialize(input).unwrap_or(Some(0));
    count.map(|count| parse_store_members(&count.to_string())).transpose().map_err(de::Error::custom)
}

fn in_range<'de, D: Deserializer<'de>, const MIN: u8, const MAX: u8>(input: D) -> Result<u8, D::Error> {
    let number = i64::deserialize(input).ok().and_then(|number| u8::try_from(number).ok());
    let number = number.filter(|number| (MIN..=MAX).contains(number));
    number.ok_or_else(|| de::Error::custom(format!("expected an integer from {MIN} to {MAX}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str, existing: Option<&Spec>) -> Result<Spec, String> {
        Spec::parse(&format!("version: 1\n{text}")).and_then(|spec| spec.resolve(existing)).map_err(|e| e.to_string())
    }

    #[test]
    fn a_specification_survives_being_stored() {
        let text = "nodes: 2\nstoreMembers: 3\napi: {port: 7443, names: [api.example, 192.0.2.1]}\n\
                    network: {podCIDR: 172.20.0.0/20, serviceCIDR: 172.21.0.0/24, proxyMode: iptables}\n\
                    otlp: http://127.0.0.1:4317\nrecorder: false\nimages: /images\n\
                    containerd: {runtimeHandlers: [kata=io.containerd.kata.v2], cgroupDriver: systemd}\n\
                    set: [kubelet.max-pods=50]\n";
        let spec = resolve(text, None).unwrap();
        assert_eq!((spec.nodes, spec.controllers, spec.setting("kubelet", "max-pods")), (2, 1, Some("50")));
        assert_eq!(spec.network.service_address(10).unwrap(), Ipv4Addr::new(172, 21, 0, 10));
        assert_eq!(Spec::parse(&serde_json::to_string_pretty(&spec).unwrap()).unwrap(), spec);
    }

    #[test]
    fn the_version_is_checked_before_the_fields() {
        let error = |text| Spec::parse(text).unwrap_err().to_string();
        assert!(error("version: 2\nfuture: true").contains("version 2 is unknown"));
        assert!(error("nodes: 2").contains("`version: 1`") && error("").contains("`version: 1`"));
    }

    #[test]
    fn address_ranges_are_validated_and_then_fixed() {
        for (text, expected) in [
            ("network: {podCIDR: 10.96.0.0/12}", "overlaps"),
            ("network: {podCIDR: 10.0.0.0/25}", "from /8 to /24"),
            ("network: {serviceCIDR: 10.0.0.0/29}", "from /12 to /28"),
            ("api: {address: 192.0.2.220}\nnetwork: {loadBalancerPool: 192.0.2.200-220}", "in the loadBalancerPool"),
            ("registry: 80", "from 1024"),
            ("gatewayApiCrds: /crds", "needs `ingress: true`"),
            ("api: {names: ['https://api.example']}", "no DNS name"),
        ] {
            assert!(resolve(text, None).unwrap_err().contains(expected), "{text}");
        }
        let existing = resolve("network: {podCIDR: 172.20.0.0/16}", None).unwrap();
        assert_eq!(resolve("", Some(&existing)).unwrap().network, existing.network);
        let error = resolve("network: {serviceCIDR: 172.21.0.0/16}", Some(&existing)).unwrap_err();
        assert_eq!(error, "network.serviceCIDR cannot change: this cluster has 10.96.0.0/16");
    }

    #[test]
    fn simulated_nodes_reject_what_needs_real_ones() {
        const SIMULATED: &str = "nodes: 0\nsimulatedNodes: 2\n";
        for (text, expected) in [
            ("ingress: true", "an ingress controller"),
            ("registry: 5000", "a registry"),
            ("defaultStorageClass: false", "StorageClass"),
            ("network: {ipFamily: dual}", "IPv6"),
            ("network: {podCIDR: 172.20.0.0/16}", "podCIDR"),
        ] {
            assert!(resolve(&format!("{SIMULATED}{text}"), None).unwrap_err().contains(expected), "{text}");
        }
        assert!(resolve("simulatedNodes: 1", None).unwrap_err().contains("needs `nodes: 0`"));

        let existing = resolve(SIMULATED, None).unwrap();
        for text in ["nodes: 1", "nodes: 0"] {
            assert!(resolve(text, Some(&existing)).unwrap_err().contains("has simulated nodes"), "{text}");
        }
        resolve("nodes: 0\nsimulatedNodes: 3", Some(&existing)).unwrap();
    }

    #[test]
    fn the_collector_url_is_validated() {
        for url in ["http://127.0.0.1:4317", "https://collector.example/otlp", "http://[::1]:4317"] {
            assert_eq!(parse_otlp_endpoint(url).as_deref(), Ok(url));
        }
        for text in ["notaurl", "127.0.0.1:4317", "grpc://127.0.0.1:4317", "http://", "", "/x"] {
            assert!(parse_otlp_endpoint(text).is_err(), "{text}");
        }
    }
}
