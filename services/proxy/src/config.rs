//! Flags: kube-proxy's, and the name of the instance.

mod file;

use std::net::{AddrParseError, SocketAddr};
use std::time::Duration;

use clap::{Parser, ValueEnum as _};
use ipnet::IpNet;
use trireme_client::ClientArgs;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

use crate::family::{Family, parse_cidr};
use crate::plan::{NodePortAddresses, RuleOptions};
use crate::{Error, Mode};

/// The default port of the /healthz endpoint.
const HEALTHZ_PORT: u16 = 10256;
const METRICS_PORT: u16 = 10249;

/// Implements Services on a node, as nftables or iptables rules.
#[derive(Clone, Debug, Parser)]
#[command(name = "trireme-proxy", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Name of this node.
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,
    /// Proxy mode: nftables or iptables. The other mode's rules are removed.
    #[arg(long, value_name = "MODE", default_value = "nftables")]
    pub(crate) proxy_mode: String,
    /// Comma-separated Pod CIDRs. Traffic to a cluster IP from any other address is masqueraded. The proxy serves
    /// their IP families, or without this flag those of the Node's addresses.
    #[arg(long, value_name = "CIDRS", value_delimiter = ',')]
    pub(crate) cluster_cidr: Vec<String>,
    /// Addresses that serve node ports: comma-separated CIDRs, "primary" for the Node's own addresses, or "all"
    /// [default: primary; with --proxy-mode=iptables all]
    #[arg(long, value_name = "CIDRS", value_delimiter = ',')]
    pub(crate) nodeport_addresses: Vec<String>,
    /// Bit of the packet mark that requests masquerading.
    #[arg(long, visible_alias = "iptables-masquerade-bit", value_name = "BIT", default_value_t = 14)]
    pub(crate) nftables_masquerade_bit: u8,
    /// Masquerade all traffic to cluster IPs.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) masquerade_all: bool,
    /// Minimum interval between updates of the rules.
    #[arg(long, visible_alias = "iptables-min-sync-period", value_name = "DURATION", default_value = "100ms", value_parser = parse_duration)]
    pub(crate) nftables_min_sync_period: Duration,
    /// Interval between full reconciliations of the rules.
    #[arg(long, visible_alias = "iptables-sync-period", value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(crate) nftables_sync_period: Duration,
    /// Address of the /healthz endpoint.
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:10256")]
    pub(crate) healthz_bind_address: String,
    /// Address at which /metrics and /proxyMode are served without authentication.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_metrics_address)]
    pub(crate) metrics_bind_address: Option<SocketAddr>,
    /// Also serve kube-proxy's /healthz, /metrics and /proxyMode at 127.0.0.1:10256 and 127.0.0.1:10249, if these are
    /// free.
    #[arg(long)]
    pub(crate) localhost_endpoints: bool,
    /// How long a translated TCP connection survives after one side has closed it; 0s keeps the kernel's setting.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration)]
    pub(crate) conntrack_tcp_timeout_close_wait: Duration,
    /// Timeout of idle TCP connections; 0s keeps the kernel's setting.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration)]
    pub(crate) conntrack_tcp_timeout_established: Duration,
    /// Timeout of unanswered UDP flows; 0s keeps the kernel's setting.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration)]
    pub(crate) conntrack_udp_timeout: Duration,
    /// Timeout of answered UDP flows; 0s keeps the kernel's setting.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration)]
    pub(crate) conntrack_udp_timeout_stream: Duration,
    /// Do not mark TCP packets outside the window as invalid.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) conntrack_tcp_be_liberal: bool,
    /// Distinguishes proxies that share a network namespace; it determines the names of the table and the chains.
    #[arg(long, value_name = "SUFFIX", default_value = "")]
    pub(crate) table_suffix: String,
    /// Maximum age of a write whose trace is continued; work caused by an older write starts a new trace.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub(crate) trace_window: Duration,
    /// Remove the rules of both modes and exit.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) cleanup: bool,
    /// Fields of the configuration file that are not supported.
    #[arg(skip)]
    pub(crate) unsupported_fields: Vec<String>,
    /// Warnings about the feature gates of that file.
    #[arg(skip)]
    pub(crate) gate_warnings: Vec<String>,
}

impl Args {
    /// Validates the flags.
    ///
    /// # Errors
    /// The error names the invalid flag.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.options(Family::Ipv4).map(drop)
    }

    /// This node's name in lower case: `--hostname-override`, else the host name.
    ///
    /// # Errors
    /// Neither is available.
    pub(crate) fn node_name(&self) -> Result<String, Error> {
        Ok(trireme_service::node_name(self.hostname_override.as_deref())?)
    }

    /// The `nf_conntrack_*` sysctls to set, with their values.
    pub(crate) fn conntrack_sysctls(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let seconds = |timeout: Duration| timeout.as_secs_f64().ceil() as u64;
        let sysctls = [
            ("tcp_be_liberal", u64::from(self.conntrack_tcp_be_liberal)),
            ("tcp_timeout_close_wait", seconds(self.conntrack_tcp_timeout_close_wait)),
            ("tcp_timeout_established", seconds(self.conntrack_tcp_timeout_established)),
            ("udp_timeout", seconds(self.conntrack_udp_timeout)),
            ("udp_timeout_stream", seconds(self.conntrack_udp_timeout_stream)),
        ];
        sysctls.into_iter().filter(|(_, value)| *value > 0)
    }

    pub(crate) fn mode(&self) -> Result<Mode, Error> {
        Mode::from_str(&self.proxy_mode, false).map_err(|_| Error::Mode(self.proxy_mode.clone()))
    }

    /// The planner's options for each family, whether or not the proxy serves it.
    pub(crate) fn all_options(&self) -> Result<Vec<RuleOptions>, Error> {
        Family::ALL.into_iter().map(|family| self.options(family)).collect()
    }

    /// The planner's options for one family. The flags of both are validated.
    pub(crate) fn options(&self, family: Family) -> Result<RuleOptions, Error> {
        let mode = self.mode()?;
        if self.nftables_masquerade_bit > 31 {
            let value = self.nftables_masquerade_bit.to_string();
            return Err(Error::Flag { flag: "nftables-masquerade-bit", value, reason: "must be 0 to 31".to_owned() });
        }
        if self.nftables_sync_period.is_zero() {
            let reason = "must be greater than 0".to_owned();
            return Err(Error::Flag { flag: "nftables-sync-period", value: "0s".to_owned(), reason });
        }
        if !self.table_suffix.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
            let reason = "must contain only letters, digits, - and _".to_owned();
            return Err(Error::Flag { flag: "table-suffix", value: self.table_suffix.clone(), reason });
        }
        let addresses = self.nodeport_addresses.iter().map(String::as_str).filter(|text| !text.is_empty());
        let node_ports = match (addresses.collect::<Vec<_>>().as_slice(), mode) {
            (["primary"], _) | ([], Mode::Nftables) => NodePortAddresses::Primary,
            ([] | ["all"], _) => NodePortAddresses::Within(Vec::new()),
            _ => NodePortAddresses::Within(parse_cidrs("nodeport-addresses", &self.nodeport_addresses, family)?),
        };
        Ok(RuleOptions {
            family,
            table: match self.table_suffix.as_str() {
                "" => "kube-proxy".to_owned(),
                suffix => format!("kube-proxy-{suffix}"),
            },
            masquerade_mark: 1 << self.nftables_masquerade_bit,
            masquerade_all: self.masquerade_all,
            cluster_cidrs: parse_cidrs("cluster-cidr", &self.cluster_cidr, family)?,
            node_ports,
        })
    }
}

/// The port is optional.
fn parse_metrics_address(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse().map(|address| SocketAddr::new(address, METRICS_PORT)).or_else(|_| text.parse())
}

/// Parses a list of CIDRs and returns those of one family.
fn parse_cidrs(flag: &'static str, values: &[String], family: Family) -> Result<Vec<IpNet>, Error> {
    let mut ranges = Vec::new();
    for value in values.iter().map(|value| value.trim()).filter(|value| !value.is_empty()) {
        let reason = "must be a CIDR (e.g. 10.244.0.0/16 or fd00:10:244::/56)".to_owned();
        ranges.push(parse_cidr(value).ok_or_else(|| Error::Flag { flag, value: value.to_owned(), reason })?);
    }
    ranges.retain(|range| family.has(range));
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(flags: &[&str]) -> Result<RuleOptions, Error> {
        Args::parse_from(std::iter::once("trireme-proxy").chain(flags.iter().copied())).options(Family::Ipv4)
    }

    #[test]
    fn parses_flags() {
        let parsed =
            options(&["--cluster-cidr=10.244.0.0/16,fd00::/64", "--table-suffix=n1", "--masquerade-all=true"]).unwrap();
        assert_eq!(parsed.table, "kube-proxy-n1");
        assert_eq!(parsed.cluster_cidrs.len(), 1);
        assert_eq!(parsed.masquerade_mark, 0x4000);
        assert!(parsed.masquerade_all);
        assert_eq!(parsed.node_ports, NodePortAddresses::Primary);
        assert_eq!(options(&[]).unwrap().table, "kube-proxy");
        assert!(matches!(options(&["--proxy-mode=iptables"]).unwrap().node_ports, NodePortAddresses::Within(_)));
        let rules = |flag: &str| crate::plan::base_commands(&options(&[flag]).unwrap());
        assert_eq!(rules("--nodeport-addresses=fd00::/64"), rules("--nodeport-addresses=all"));
        let within = options(&["--nodeport-addresses=10.0.0.0/8"]).unwrap();
        assert!(matches!(within.node_ports, NodePortAddresses::Within(ranges) if ranges.len() == 1));
    }

    #[test]
    fn invalid_flags_are_rejected() {
        let error = options(&["--proxy-mode=ipvs"]).unwrap_err().to_string();
        assert!(error.starts_with("--proxy-mode=ipvs is not available"), "{error}");
        assert!(options(&["--cluster-cidr=10.244.0.0"]).is_err());
        assert!(options(&["--cluster-cidr=10.244.0.0/16,fd00::/129"]).is_err());
        assert!(options(&["--nftables-masquerade-bit=32"]).is_err());
        assert!(options(&["--nftables-sync-period=0s"]).is_err());
        assert!(options(&["--table-suffix=a b"]).is_err());
    }
}
