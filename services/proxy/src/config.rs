//! Flags: kube-proxy's, and the name of the instance.

mod file;

use std::time::Duration;

use clap::{Parser, ValueEnum as _};
use trireme_client::ClientArgs;
use trireme_machinery::cidr::Cidr;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

use crate::plan::{NodePorts, Options};
use crate::{Error, Mode};

/// The default port of the /healthz endpoint.
const HEALTHZ_PORT: u16 = 10256;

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
    /// Comma-separated Pod CIDRs. Traffic to a cluster IP from any other address is masqueraded.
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
}

impl Args {
    /// The flags common to all services.
    #[must_use]
    pub fn common(&self) -> &CommonArgs {
        &self.common
    }

    /// Validates the flags.
    ///
    /// # Errors
    /// The error names the invalid flag.
    pub fn check(&self) -> Result<(), Error> {
        self.options().map(drop)
    }

    /// This node's name in lower case: `--hostname-override`, else the host name.
    ///
    /// # Errors
    /// Neither is available.
    pub fn node_name(&self) -> Result<String, Error> {
        Ok(trireme_service::node_name(self.hostname_override.as_deref())?)
    }

    pub(crate) fn mode(&self) -> Result<Mode, Error> {
        Mode::from_str(&self.proxy_mode, false).map_err(|_| Error::Mode(self.proxy_mode.clone()))
    }

    /// The options of the planner.
    pub(crate) fn options(&self) -> Result<Options, Error> {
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
            (["primary"], _) | ([], Mode::Nftables) => NodePorts::Primary,
            ([] | ["all"], _) => NodePorts::Within(parse_cidrs("nodeport-addresses", &["0.0.0.0/0".to_owned()])?),
            _ => NodePorts::Within(parse_cidrs("nodeport-addresses", &self.nodeport_addresses)?),
        };
        Ok(Options {
            table: match self.table_suffix.as_str() {
                "" => "kube-proxy".to_owned(),
                suffix => format!("kube-proxy-{suffix}"),
            },
            masquerade_mark: 1 << self.nftables_masquerade_bit,
            masquerade_all: self.masquerade_all,
            cluster_cidrs: parse_cidrs("cluster-cidr", &self.cluster_cidr)?,
            node_ports,
        })
    }
}

/// Parses a list of CIDRs and returns the IPv4 ones.
fn parse_cidrs(flag: &'static str, values: &[String]) -> Result<Vec<Cidr>, Error> {
    let mut out = Vec::new();
    for value in values.iter().filter(|value| !value.is_empty() && !value.contains(':')) {
        out.push(value.parse().map_err(|reason| Error::Flag { flag, value: value.clone(), reason })?);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(flags: &[&str]) -> Result<Options, Error> {
        Args::parse_from(std::iter::once("trireme-proxy").chain(flags.iter().copied())).options()
    }

    #[test]
    fn parses_flags() {
        let parsed =
            options(&["--cluster-cidr=10.244.0.0/16,fd00::/64", "--table-suffix=n1", "--masquerade-all=true"]).unwrap();
        assert_eq!(parsed.table, "kube-proxy-n1");
        assert_eq!(parsed.cluster_cidrs.len(), 1);
        assert_eq!(parsed.masquerade_mark, 0x4000);
        assert!(parsed.masquerade_all);
        assert_eq!(parsed.node_ports, NodePorts::Primary);
        assert_eq!(options(&[]).unwrap().table, "kube-proxy");
        assert!(matches!(options(&["--proxy-mode=iptables"]).unwrap().node_ports, NodePorts::Within(_)));
        let rules = |flag: &str| crate::plan::base(&options(&[flag]).unwrap());
        assert_eq!(rules("--nodeport-addresses=fd00::/64"), rules("--nodeport-addresses=all"));
        let within = options(&["--nodeport-addresses=10.0.0.0/8"]).unwrap();
        assert!(matches!(within.node_ports, NodePorts::Within(ranges) if ranges.len() == 1));
    }

    #[test]
    fn invalid_flags_are_rejected() {
        let error = options(&["--proxy-mode=ipvs"]).unwrap_err().to_string();
        assert!(error.starts_with("--proxy-mode=ipvs is not available"), "{error}");
        assert!(options(&["--cluster-cidr=10.244.0.0"]).is_err());
        assert!(options(&["--nftables-masquerade-bit=32"]).is_err());
        assert!(options(&["--nftables-sync-period=0s"]).is_err());
        assert!(options(&["--table-suffix=a b"]).is_err());
    }
}
