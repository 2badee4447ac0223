//! Command-line flags. Those shared with the kubelet (`--cluster-dns`, `--cluster-domain`, `--resolv-conf`) have the
//! same meaning.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Parser;
use hickory_proto::rr::Name;
use trireme_client::ClientArgs;
use trireme_service::CommonArgs;

use crate::Error;
use crate::forward::Upstreams;
use crate::zone::{Options, PodNames};

/// Cluster DNS: resolves the names of Services and Pods, and forwards other queries to the host's resolvers.
#[derive(Clone, Debug, Parser)]
#[command(name = "trireme-dns", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Name of this instance, which must be unique.
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,
    /// Address to listen on, for UDP and TCP.
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED))]
    pub(crate) bind_address: IpAddr,
    /// Port to listen on.
    #[arg(long, value_name = "PORT", default_value_t = 53)]
    pub(crate) port: u16,
    /// Address at which Pods reach this instance. Defaults to --bind-address, or else the address of the default
    /// route's interface.
    #[arg(long, value_name = "IP")]
    pub(crate) advertise_address: Option<IpAddr>,
    /// Create the Service kube-system/kube-dns if it is missing, and register as an endpoint. A Service with a selector
    /// is left unchanged.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) register: bool,
    /// Connect to the other instances every second, and take one that stops responding out of the endpoints.
    #[arg(long)]
    pub(crate) probe_peers: bool,
    /// Cluster IP of the Service kube-system/kube-dns, which Pods query.
    #[arg(long, value_name = "IP", default_value = "10.96.0.10")]
    pub(crate) cluster_dns: IpAddr,
    /// The cluster's DNS domain.
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    pub(crate) cluster_domain: String,
    /// File that lists the upstream resolvers.
    #[arg(long, value_name = "FILE", default_value = "/etc/resolv.conf")]
    pub(crate) resolv_conf: PathBuf,
    /// Comma-separated upstream resolvers; overrides --resolv-conf.
    #[arg(long, value_name = "IP[:PORT]", value_delimiter = ',', value_parser = parse_upstream)]
    pub(crate) upstream: Vec<SocketAddr>,
    /// File in the format of /etc/hosts, whose names are served instead of forwarded. Loopback addresses are skipped.
    #[arg(long, value_name = "FILE")]
    pub(crate) hosts_file: Option<PathBuf>,
    /// Address of the name host.trireme.internal.
    #[arg(long, value_name = "IP")]
    pub(crate) host_address: Option<IpAddr>,
    /// TTL of records, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=3600))]
    pub(crate) ttl: u32,
    /// Serve records for Pod addresses, such as 10-244-0-7.NAMESPACE.pod.DOMAIN.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) pod_names: PodNames,
}

/// Parses an address with an optional port, which defaults to 53.
fn parse_upstream(text: &str) -> Result<SocketAddr, String> {
    let without_port = text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53));
    without_port
        .or_else(|_| text.parse())
        .map_err(|_| "expected an address such as 192.0.2.1 or 192.0.2.1:5353".to_owned())
}

impl Args {
    /// This instance's name in lower case: `--hostname-override`, or else the hostname.
    ///
    /// # Errors
    /// Neither is available.
    pub(crate) fn host(&self) -> Result<String, Error> {
        Ok(trireme_service::node_name(self.hostname_override.as_deref())?)
    }

    /// The options of the zone.
    ///
    /// # Errors
    /// The domain is invalid.
    pub(crate) fn zone(&self) -> Result<Options, Error> {
        let invalid = |reason: String| {
            let value = self.cluster_domain.clone();
            Error::Flag { flag: "cluster-domain", value, reason }
        };
        let mut domain = Name::from_ascii(&self.cluster_domain).map_err(|error| invalid(error.to_string()))?;
        if domain.iter().next().is_none() {
            return Err(invalid("must not be empty".to_owned()));
        }
        domain.set_fqdn(true);
        Ok(Options { domain, ttl: self.ttl, server: self.cluster_dns, pod_names: self.pod_names })
    }

    pub(crate) fn upstreams(&self) -> Upstreams {
        match self.upstream.is_empty() {
            true => Upstreams::File(self.resolv_conf.clone()),
            false => Upstreams::Named(self.upstream.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(flags: &[&str]) -> Result<Args, clap::Error> {
        Args::try_parse_from(std::iter::once("trireme-dns").chain(flags.iter().copied()))
    }

    #[test]
    fn upstream_resolvers_default_to_port_53() {
        let parsed = args(&["--upstream=192.0.2.1,192.0.2.2:5353,2001:db8::1,[2001:db8::1]:5353"]).unwrap();
        let addresses: Vec<String> = parsed.upstream.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, ["192.0.2.1:53", "192.0.2.2:5353", "[2001:db8::1]:53", "[2001:db8::1]:5353"]);
        assert!(args(&["--upstream=dns.example"]).is_err());
    }

    #[test]
    fn the_cluster_domain_is_validated() {
        let domain = |text: &str| args(&[&format!("--cluster-domain={text}")]).unwrap().zone().map(|o| o.domain);
        assert_eq!(domain("cluster.local").unwrap().to_ascii(), "cluster.local.");
        assert_eq!(domain("k8s.example.").unwrap().to_ascii(), "k8s.example.");
        for invalid in ["", ".", "a..b"] {
            let error = domain(invalid).unwrap_err().to_string();
            assert!(error.starts_with(&format!("--cluster-domain={invalid}: ")), "{error}");
        }
    }
}
