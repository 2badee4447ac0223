//! The supported fields of a KubeProxyConfiguration.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use trireme_flags::{Component, gates};
use trireme_service::args::parse_duration;

use super::{Args, HEALTHZ_PORT, parse_metrics_address};
use crate::Error;

/// Fields that are read, and those that every object has.
const KNOWN_FIELDS: [&str; 14] = [
    "kind",
    "apiVersion",
    "clientConnection",
    "hostnameOverride",
    "healthzBindAddress",
    "metricsBindAddress",
    "featureGates",
    "conntrack",
    "mode",
    "iptables",
    "nftables",
    "clusterCIDR",
    "nodePortAddresses",
    // Selects only the family of the default /healthz address.
    "bindAddress",
];

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ConfigFile {
    kind: String,
    api_version: String,
    client_connection: ClientConnection,
    hostname_override: String,
    bind_address: String,
    healthz_bind_address: String,
    mode: String,
    iptables: ModeConfig,
    nftables: ModeConfig,
    #[serde(rename = "clusterCIDR")]
    cluster_cidr: String,
    node_port_addresses: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ClientConnection {
    kubeconfig: PathBuf,
    qps: f64,
    burst: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ModeConfig {
    masquerade_bit: Option<u8>,
    masquerade_all: bool,
    sync_period: String,
    min_sync_period: String,
}

impl Args {
    /// Applies the file of `--config`, if it is a KubeProxyConfiguration. As in kube-proxy, it overrides all flags
    /// except `--hostname-override`.
    ///
    /// # Errors
    /// The file can't be read, or is not a KubeProxyConfiguration.
    pub(crate) fn with_config_file(mut self) -> Result<Self, Error> {
        let Some(path) = self.common.config.clone() else { return Ok(self) };
        let invalid = |reason: String| Error::File { path: path.clone(), reason };
        let text = std::fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))?;
        let document: Value = serde_saphyr::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        if document.get("kind").is_none() {
            // A file without a kind holds flags, which have been parsed already.
            return Ok(self);
        }
        let file: ConfigFile = serde_json::from_value(document.clone()).map_err(|error| invalid(error.to_string()))?;
        if file.kind != "KubeProxyConfiguration" || !file.api_version.starts_with("kubeproxy.config.k8s.io/") {
            let (version, kind) = (&file.api_version, &file.kind);
            return Err(invalid(format!("expected a KubeProxyConfiguration, found {version} {kind}")));
        }
        let fields = document.as_object().into_iter().flatten();
        // The proxy always detects Pod traffic in this way.
        let is_implied = |name: &str, value: &Value| name == "detectLocalMode" && value == "ClusterCIDR";
        let unsupported = fields.filter(|(name, value)| {
            !KNOWN_FIELDS.contains(&name.as_str()) && !is_unset(value) && !is_implied(name, value)
        });
        self.unsupported_fields = unsupported.map(|(name, _)| name.clone()).collect();
        self.apply_optional_fields(&document, file.bind_address.contains(':'));
        self.apply_file(file).map_err(invalid)?;
        Ok(self)
    }

    /// The proxy works without these fields, so an invalid one is only reported.
    fn apply_optional_fields(&mut self, document: &Value, is_ipv6: bool) {
        self.gate_warnings = gates::field_warnings(Component::Proxy, &document["featureGates"]);
        let address = document["metricsBindAddress"].as_str().filter(|text| !text.is_empty());
        match parse_metrics_address(address.unwrap_or(if is_ipv6 { "::1" } else { "127.0.0.1" })) {
            Ok(address) => self.metrics_bind_address = Some(address),
            Err(_) => self.unsupported_fields.push("metricsBindAddress".to_owned()),
        }
        if document["iptables"]["localhostNodePorts"] == true {
            self.unsupported_fields.push("iptables.localhostNodePorts".to_owned());
        }
        for (name, value) in document["conntrack"].as_object().into_iter().flatten() {
            match (name.as_str(), value.as_str().map(parse_duration)) {
                ("tcpBeLiberal", _) if value.is_boolean() => self.conntrack_tcp_be_liberal = value == true,
                ("tcpCloseWaitTimeout", Some(Ok(timeout))) => self.conntrack_tcp_timeout_close_wait = timeout,
                ("tcpEstablishedTimeout", Some(Ok(timeout))) => self.conntrack_tcp_timeout_established = timeout,
                ("udpTimeout", Some(Ok(timeout))) => self.conntrack_udp_timeout = timeout,
                ("udpStreamTimeout", Some(Ok(timeout))) => self.conntrack_udp_timeout_stream = timeout,
                _ if is_unset(value) => {}
                _ => self.unsupported_fields.push(format!("conntrack.{name}")),
            }
        }
    }

    fn apply_file(&mut self, file: ConfigFile) -> Result<(), String> {
        self.client.kubeconfig = Some(file.client_connection.kubeconfig).filter(|path| path != Path::new(""));
        self.client.kube_api_qps = Some(file.client_connection.qps).filter(|qps| *qps > 0.0);
        self.client.kube_api_burst = Some(file.client_connection.burst).filter(|burst| *burst > 0);
        if self.hostname_override.is_none() && !file.hostname_override.is_empty() {
            self.hostname_override = Some(file.hostname_override);
        }
        self.healthz_bind_address = match file.healthz_bind_address.as_str() {
            "" if file.bind_address.contains(':') => format!("[::]:{HEALTHZ_PORT}"),
            "" => format!("0.0.0.0:{HEALTHZ_PORT}"),
            text => text
                .parse::<IpAddr>()
                .map_or_else(|_| text.to_owned(), |address| SocketAddr::new(address, HEALTHZ_PORT).to_string()),
        };
        // Upstream's default.
        self.proxy_mode = if file.mode.is_empty() { "iptables".to_owned() } else { file.mode };
        let mode_config = if self.proxy_mode == "iptables" { file.iptables } else { file.nftables };
        self.nftables_masquerade_bit = mode_config.masquerade_bit.unwrap_or(14);
        self.masquerade_all = mode_config.masquerade_all;
        if let Some(period) = duration(&mode_config.sync_period)? {
            self.nftables_sync_period = period;
        }
        if let Some(period) = duration(&mode_config.min_sync_period)? {
            self.nftables_min_sync_period = period;
        }
        self.cluster_cidr = file.cluster_cidr.split(',').map(str::to_owned).collect();
        self.nodeport_addresses = file.node_port_addresses.unwrap_or_default();
        Ok(())
    }
}

/// An empty or zero duration selects the default.
fn duration(text: &str) -> Result<Option<Duration>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    Ok(Some(parse_duration(text)?).filter(|duration| !duration.is_zero()))
}

/// Whether a field has the zero value that Kubernetes writes for an omitted one.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "0" | "0s"),
        Value::Array(items) => items.iter().all(is_unset),
        Value::Object(fields) => fields.values().all(is_unset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::family::Family;
    use crate::plan::NodePortAddresses;
    use clap::Parser as _;

    /// `config.conf` in the ConfigMap `kube-proxy` of kubeadm 1.37.
    const KUBEADM: &str = r#"
apiVersion: kubeproxy.config.k8s.io/v1alpha1
bindAddress: 0.0.0.0
bindAddressHardFail: false
clientConnection:
  acceptContentTypes: ""
  burst: 0
  contentType: ""
  kubeconfig: /var/lib/kube-proxy/kubeconfig.conf
  qps: 0
clusterCIDR: 10.244.0.0/16
configSyncPeriod: 0s
conntrack:
  maxPerCore: null
  min: null
  tcpBeLiberal: false
  tcpCloseWaitTimeout: null
  tcpEstablishedTimeout: null
  udpStreamTimeout: 0s
  udpTimeout: 0s
detectLocal:
  bridgeInterface: ""
  interfaceNamePrefix: ""
detectLocalMode: ""
enableProfiling: false
healthzBindAddress: ""
hostnameOverride: ""
iptables:
  localhostNodePorts: null
  masqueradeAll: false
  masqueradeBit: null
  minSyncPeriod: 0s
  syncPeriod: 0s
ipvs:
  excludeCIDRs: null
  minSyncPeriod: 0s
  scheduler: ""
  strictARP: false
  syncPeriod: 0s
  tcpFinTimeout: 0s
  tcpTimeout: 0s
  udpTimeout: 0s
kind: KubeProxyConfiguration
logging:
  flushFrequency: 0
  options:
    json:
      infoBufferSize: "0"
    text:
      infoBufferSize: "0"
  verbosity: 0
metricsBindAddress: ""
mode: iptables
nftables:
  masqueradeAll: false
  masqueradeBit: null
  minSyncPeriod: 0s
  syncPeriod: 0s
nodePortAddresses: null
oomScoreAdj: null
portRange: ""
showHiddenMetricsForVersion: ""
winkernel:
  enableDSR: false
  forwardHealthCheckVip: false
  networkName: ""
  rootHnsEndpointName: ""
  sourceVip: ""
"#;

    fn args(file: &str) -> Result<Args, Error> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.conf");
        std::fs::write(&path, file).unwrap();
        let config = format!("--config={}", path.display());
        Args::parse_from(["kube-proxy", &config, "--hostname-override=node1"]).with_config_file()
    }

    #[test]
    fn kubeadm_flags_and_file_are_accepted() {
        let args = args(KUBEADM).unwrap();
        assert_eq!(args.unsupported_fields, Vec::<String>::new());
        assert_eq!(args.node_name().unwrap(), "node1");
        assert_eq!(args.client.kubeconfig.as_deref(), Some(Path::new("/var/lib/kube-proxy/kubeconfig.conf")));
        assert_eq!(args.healthz_bind_address, "0.0.0.0:10256");
        assert_eq!(args.mode().unwrap(), crate::Mode::Iptables);
        let options = args.options(Family::Ipv4).unwrap();
        assert_eq!((options.cluster_cidrs.len(), options.masquerade_mark), (1, 0x4000));
        assert_eq!(options.node_ports, NodePortAddresses::Within(Vec::new()), "all addresses");
        let ipv6 = self::args(&KUBEADM.replace("bindAddress: 0.0.0.0", "bindAddress: '::'")).unwrap();
        assert_eq!(ipv6.healthz_bind_address, "[::]:10256");
    }

    #[test]
    fn other_fields_are_applied_or_reported() {
        let nftables = KUBEADM
            .replace("mode: iptables", "mode: nftables")
            .replace("healthzBindAddress: \"\"", "healthzBindAddress: 127.0.0.1")
            .replace("detectLocalMode: \"\"", "detectLocalMode: ClusterCIDR")
            .replace("maxPerCore: null", "maxPerCore: 4");
        let args = args(&nftables).unwrap();
        assert_eq!(args.options(Family::Ipv4).unwrap().node_ports, NodePortAddresses::Primary);
        assert_eq!(
            (args.healthz_bind_address.as_str(), args.unsupported_fields),
            ("127.0.0.1:10256", vec!["conntrack.maxPerCore".to_owned()])
        );
    }

    #[test]
    fn the_settings_of_kind_are_applied() {
        let file = KUBEADM
            .replace("maxPerCore: null", "maxPerCore: 0")
            .replace("tcpBeLiberal: false", "tcpBeLiberal: true")
            .replace("tcpCloseWaitTimeout: null", "tcpCloseWaitTimeout: 1h0m0s")
            .replace("metricsBindAddress: \"\"", "metricsBindAddress: 0.0.0.0\nfeatureGates: {ImageVolume: true}");
        let args = args(&file).unwrap();
        assert!(args.unsupported_fields.is_empty() && args.gate_warnings.is_empty(), "{args:?}");
        assert_eq!(args.metrics_bind_address.unwrap().to_string(), "0.0.0.0:10249");
        assert_eq!(Vec::from_iter(args.conntrack_sysctls()), [("tcp_be_liberal", 1), ("tcp_timeout_close_wait", 3600)]);
        let invalid = self::args(&file.replace("metricsBindAddress: 0.0.0.0", "metricsBindAddress: x")).unwrap();
        assert_eq!(invalid.unsupported_fields, ["metricsBindAddress"]);
    }

    #[test]
    fn other_kinds_are_rejected() {
        let other = args(&KUBEADM.replace("kind: KubeProxyConfiguration", "kind: KubeletConfiguration"));
        assert!(other.unwrap_err().to_string().contains("KubeletConfiguration"));
        assert!(args(&KUBEADM.replace("mode: iptables", "mode: ipvs")).unwrap().options(Family::Ipv4).is_err());
        assert!(args("proxy-mode: nftables\n").unwrap().unsupported_fields.is_empty());
    }
}
