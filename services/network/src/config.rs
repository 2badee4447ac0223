//! Flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use ipnet::IpNet;
use trireme_client::ClientArgs;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

use crate::Error;
use crate::agent::check_plugins;
use crate::overlay::Encapsulation;
use crate::plan::{Settings, parse_cidr};

/// The maximum length of a network interface's name.
const MAX_INTERFACE_NAME_LEN: usize = 15;

/// Sets up a node's Pod network and enforces NetworkPolicies.
#[derive(Clone, Debug, Parser)]
#[command(name = "trireme-network", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Name of this node.
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,
    /// Directory from which the container runtime reads CNI configurations.
    #[arg(long, value_name = "DIR", default_value = "/etc/cni/net.d")]
    pub(crate) cni_conf_dir: PathBuf,
    /// Directory of the CNI plugins.
    #[arg(long, value_name = "DIR", default_value = "/usr/lib/cni")]
    pub(crate) cni_bin_dir: PathBuf,
    /// Directory that records the addresses allocated to Pods.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/cni/networks")]
    pub(crate) ipam_dir: PathBuf,
    /// Name of the Pods' bridge. Defaults to trireme, or trireme-INSTANCE.
    #[arg(long, value_name = "NAME")]
    pub(crate) bridge: Option<String>,
    /// Distinguishes agents on one machine; it becomes part of the network, bridge and rule names.
    #[arg(long, value_name = "ID", default_value = "")]
    pub(crate) instance: String,
    /// CIDR of all Pods, or one per IP family, comma-separated; traffic from a Pod to any other address is masqueraded.
    /// Defaults to the nodes' Pod CIDRs.
    #[arg(long, value_name = "CIDR")]
    pub(crate) cluster_cidr: Option<String>,
    /// When traffic between nodes uses VXLAN, on UDP port 4789. Use one value on all nodes.
    #[arg(long, value_name = "WHEN", value_enum, default_value_t)]
    pub(crate) encapsulation: Encapsulation,
    /// MTU of Pods. Defaults to that of the interface with the node's address, less 50 bytes if the node uses VXLAN
    /// (70 over IPv6).
    #[arg(long, value_name = "BYTES")]
    pub(crate) mtu: Option<u32>,
    /// Enforce NetworkPolicies. Disable it if another component enforces them.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) network_policy: bool,
    /// Interval between full reconciliations.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(crate) sync_period: Duration,
    /// Maximum age of a write whose trace is continued; work caused by an older write starts a new trace.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub(crate) trace_window: Duration,
    /// Remove the node's Pod network, with its rules and allocated addresses, and exit.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) cleanup: bool,
}

impl Args {
    /// Validates the flags and checks that the plugins are installed.
    ///
    /// # Errors
    /// The error names the invalid flag or the missing plugin.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.settings()?;
        if self.cleanup { Ok(()) } else { check_plugins(&self.cni_bin_dir) }
    }

    /// This node's name in lower case: `--hostname-override`, else the host name.
    ///
    /// # Errors
    /// Neither is available.
    pub(crate) fn node_name(&self) -> Result<String, Error> {
        Ok(trireme_service::node_name(self.hostname_override.as_deref())?)
    }

    /// The ranges of `--cluster-cidr`, of which the first of each family applies.
    fn cluster_cidrs(&self) -> Result<Vec<IpNet>, Error> {
        let values = self.cluster_cidr.iter().flat_map(|list| list.split(',')).map(str::trim);
        let parse = |value: &str| {
            let reason = "must be a CIDR (e.g. 10.244.0.0/16 or fd00:10:244::/56)".to_owned();
            parse_cidr(value).ok_or_else(|| Error::Flag { flag: "cluster-cidr", value: value.to_owned(), reason })
        };
        values.filter(|value| !value.is_empty()).map(parse).collect()
    }

    /// The settings from which the node's desired network is computed.
    pub(crate) fn settings(&self) -> Result<Settings, Error> {
        let check_name = |flag: &'static str, value: &str, max_len: usize| {
            let valid = value.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
            if valid && value.len() <= max_len {
                Ok(value.to_owned())
            } else {
                let reason = format!("must be at most {max_len} letters, digits, - and _");
                Err(Error::Flag { flag, value: value.to_owned(), reason })
            }
        };
        let instance = check_name("instance", &self.instance, 63)?;
        let name = if instance.is_empty() { "trireme".to_owned() } else { format!("trireme-{instance}") };
        let bridge = match &self.bridge {
            Some(bridge) => bridge.clone(),
            // Truncated to the kernel's limit. If two names then collide, --bridge sets another one.
            None => name.chars().take(MAX_INTERFACE_NAME_LEN).collect(),
        };
        Ok(Settings {
            bridge: check_name("bridge", &bridge, MAX_INTERFACE_NAME_LEN)?,
            name,
            cluster_cidrs: self.cluster_cidrs()?,
            ipam_dir: self.ipam_dir.clone(),
            node_name: self.node_name()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(flags: &[&str]) -> Result<Settings, Error> {
        Args::parse_from(std::iter::once("trireme-network").chain(flags.iter().copied())).settings()
    }

    #[test]
    fn derives_and_validates_names() {
        let defaults = settings(&[]).unwrap();
        assert_eq!((defaults.name.as_str(), defaults.bridge.as_str()), ("trireme", "trireme"));
        let instance = settings(&["--instance=0123456789abcdef", "--cluster-cidr=10.244.0.0/16,fd00::/56"]).unwrap();
        assert_eq!((instance.name.as_str(), instance.bridge.as_str()), ("trireme-0123456789abcdef", "trireme-0123456"));
        assert_eq!(instance.cluster_cidrs, ["10.244.0.0/16", "fd00::/56"].map(|range| range.parse().unwrap()));
        assert!(settings(&["--bridge=a-name-that-is-too-long"]).is_err());
        assert!(settings(&["--instance=../x"]).is_err());
        assert!(settings(&["--cluster-cidr=10.244.0.0"]).is_err());
        assert!(settings(&["--cluster-cidr=10.244.0.0/16,fd00::"]).is_err());
    }
}
