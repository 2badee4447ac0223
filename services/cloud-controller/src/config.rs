//! Flags.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser};
use ipnet::IpNet;
use trireme_client::ClientArgs;
use trireme_database::DatabaseArgs;
use trireme_service::args::parse_duration;
use trireme_service::{CommonArgs, ServingArgs};

use crate::address_pool::AddressPool;

/// Provides load balancers for Services, and syncs Nodes with their cloud instances.
#[derive(Debug, Parser)]
#[command(name = "trireme-cloud-controller", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(flatten)]
    pub(crate) serving: ServingArgs,
    /// Port for the health and metrics endpoints; 0 disables them
    #[arg(long, value_name = "PORT", default_value_t = 10258)]
    pub(crate) secure_port: u16,
    /// How long after the leader's last renewal another replica takes over
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    pub(crate) leader_elect_lease_duration: Duration,
    /// How often the instance of a Node that is not Ready is checked
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_period)]
    pub(crate) node_monitor_period: Duration,
    /// Create a route to each Node's Pod CIDR
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = ArgAction::Set)]
    pub(crate) configure_cloud_routes: bool,
    /// Range of all Pod CIDRs, or one of each family; routes outside it are left alone
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = parse_cidr, required_if_eq("configure_cloud_routes", "true"))]
    pub(crate) cluster_cidr: Vec<IpNet>,
    /// The cloud provider
    #[arg(long, value_name = "NAME")]
    pub(crate) cloud_provider: ProviderName,
    #[command(flatten)]
    pub(crate) local: LocalArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ProviderName {
    /// Nodes that share a host or a network
    Local,
    /// No provider; no controller runs
    None,
}

/// The flags of the local provider.
#[derive(Debug, clap::Args)]
pub(crate) struct LocalArgs {
    #[command(flatten)]
    pub(crate) database: DatabaseArgs,
    /// Directory with one file for each running instance; without it Nodes are not managed
    #[arg(long, value_name = "DIR")]
    pub(crate) instances_dir: Option<PathBuf>,
    /// Socket of the agent that starts and deletes nodes; without it there are no NodePools
    #[arg(long, value_name = "FILE", requires = "instances_dir")]
    pub(crate) agent_socket: Option<PathBuf>,
    /// How long an instance's file must be missing before the instance counts as removed
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(crate) instance_removal_delay: Duration,
    /// Zone of the instances
    #[arg(long, value_name = "NAME", default_value = "local-a", value_parser = parse_zone)]
    pub(crate) zone: String,
    /// Addresses for load balancers: a CIDR or an IPv4 range such as 192.0.2.200-220, or one of each family; without it
    /// Services are not managed
    #[arg(long, value_name = "RANGE", value_delimiter = ',')]
    pub(crate) load_balancer_pool: Vec<AddressPool>,
    /// Route load balancer addresses from this host to the nodes; false only allocates them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true,
        default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) load_balancer_routes: bool,
    /// Answer ARP requests for load balancer addresses on this interface, so that other hosts on its network can reach
    /// them. Adds routing rules, so use it in a dedicated network namespace
    #[arg(long, value_name = "NAME", requires = "load_balancer_pool", value_parser = parse_interface)]
    pub(crate) load_balancer_interface: Option<String>,
    /// Publish a load balancer's TCP port on a local address, as PORT=ADDRESS, such as 80=127.0.0.1:8080
    #[arg(long, value_name = "PORT=ADDRESS,…", value_delimiter = ',', requires = "load_balancer_pool",
        value_parser = parse_published_port)]
    pub(crate) publish: Vec<PublishedPort>,
}

/// A Service port that is also served at a local address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PublishedPort {
    pub(crate) port: u16,
    pub(crate) listen: SocketAddr,
}

impl Args {
    /// Rejects flags that would have no effect.
    pub(crate) fn validate(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.local.load_balancer_routes || self.local.load_balancer_interface.is_none(),
            "--load-balancer-interface has no effect with --load-balancer-routes=false"
        );
        let pools = &self.local.load_balancer_pool;
        for (flag, ranges) in [
            ("--cluster-cidr", Vec::from_iter(self.cluster_cidr.iter().map(IpNet::addr))),
            ("--load-balancer-pool", pools.iter().map(|pool| pool.first()).collect()),
        ] {
            let ipv4 = ranges.iter().filter(|first| first.is_ipv4()).count();
            anyhow::ensure!(ipv4 <= 1 && ranges.len() - ipv4 <= 1, "{flag} takes at most one range of each family");
        }
        anyhow::ensure!(
            self.local.load_balancer_interface.is_none() || pools.iter().all(|pool| pool.is_ipv4()),
            "--load-balancer-interface announces only an IPv4 pool"
        );
        let needs_provider = [
            ("--configure-cloud-routes", self.configure_cloud_routes),
            ("--instances-dir", self.local.instances_dir.is_some()),
            ("--load-balancer-pool", !pools.is_empty()),
        ];
        match needs_provider.into_iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) if self.cloud_provider == ProviderName::None => {
                anyhow::bail!("{flag} requires --cloud-provider=local")
            }
            _ => Ok(()),
        }
    }
}

fn parse_cidr(text: &str) -> Result<IpNet, String> {
    text.parse().map(|range: IpNet| range.trunc()).map_err(|_| "expected a range, such as 192.0.2.0/24".to_owned())
}

fn parse_period(text: &str) -> Result<Duration, String> {
    let period = parse_duration(text).map_err(|error| error.to_string())?;
    if period.is_zero() { Err("must be greater than zero".to_owned()) } else { Ok(period) }
}

fn parse_published_port(text: &str) -> Result<PublishedPort, String> {
    let parse = || {
        let (port, listen) = text.split_once('=')?;
        Some(PublishedPort { port: port.parse().ok().filter(|port| *port != 0)?, listen: listen.parse().ok()? })
    };
    parse().ok_or_else(|| "expected PORT=ADDRESS:PORT, such as 80=127.0.0.1:8080".to_owned())
}

fn parse_interface(text: &str) -> Result<String, String> {
    if is_name(text, 15) { Ok(text.to_owned()) } else { Err("not the name of a network interface".to_owned()) }
}

fn parse_zone(text: &str) -> Result<String, String> {
    if is_name(text, 63) { Ok(text.to_owned()) } else { Err("not a valid label value".to_owned()) }
}

fn is_name(text: &str, max_length: usize) -> bool {
    let alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.len() <= max_length
        && text.starts_with(alphanumeric)
        && text.ends_with(alphanumeric)
        && text.chars().all(|c| alphanumeric(c) || "-_.".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> anyhow::Result<Args> {
        let args = Args::try_parse_from(["x"].into_iter().chain(line.split(' ')))?;
        args.validate().map(|()| args)
    }

    #[test]
    fn published_ports_are_a_list() {
        let args =
            parse("--cloud-provider=local --load-balancer-pool=10.0.0.0/24 --publish=80=0.0.0.0:8080,443=[::1]:1");
        let ports = args.unwrap().local.publish;
        assert_eq!(ports[0], PublishedPort { port: 80, listen: "0.0.0.0:8080".parse().unwrap() });
        assert_eq!(ports[1].port, 443);
    }

    #[test]
    fn rejects_invalid_or_ineffective_flags() {
        for (line, flag) in [
            ("--cloud-provider=aws", "--cloud-provider"),
            ("--cloud-provider=none --load-balancer-pool=10.0.0.0/24", "--load-balancer-pool"),
            ("--cloud-provider=local --load-balancer-pool=fd00::/64,fd01::/64", "--load-balancer-pool"),
            ("--cloud-provider=local --load-balancer-pool=fd00::/64 --load-balancer-interface=a", "-interface"),
            ("--cloud-provider=local --load-balancer-pool=10.0.0.1-9,10.0.1.0/24", "--load-balancer-pool"),
            ("--cloud-provider=local --publish=80=127.0.0.1:8080", "--load-balancer-pool"),
            ("--cloud-provider=local --load-balancer-pool=10.0.0.0/24 --publish=80:8080", "--publish"),
            ("--cloud-provider=local --load-balancer-pool=10.0.0.0/24 --load-balancer-interface=a\nb", "-interface"),
            (
                "--cloud-provider=local --load-balancer-pool=10.0.0.0/24 --load-balancer-interface=a --load-balancer-routes=false",
                "-routes",
            ),
            ("--cloud-provider=local --configure-cloud-routes", "--cluster-cidr"),
            ("--cloud-provider=local --node-monitor-period=0s", "--node-monitor-period"),
            ("--cloud-provider=local --zone=a/b", "--zone"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains(flag), "{line}: {error}");
        }
    }
}
