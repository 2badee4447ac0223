//! Flags, named as in upstream's metrics-server.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use trireme_aggregation::AggregationArgs;
use trireme_client::ClientArgs;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

/// Serves metrics.k8s.io: the CPU and memory usage of nodes and Pods.
#[derive(Debug, Parser)]
#[command(name = "trireme-metrics-server", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Interval between scrapes of a kubelet, from 1s to 1h
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_interval)]
    pub(crate) metric_resolution: Duration,
    /// Timeout of a scrape, from 1s to 1h
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_interval)]
    pub(crate) kubelet_request_timeout: Duration,
    /// CA that signs the kubelets' serving certificates
    #[arg(long, value_name = "FILE")]
    pub(crate) kubelet_certificate_authority: PathBuf,
    /// Client certificate for requests to kubelets
    #[arg(long, value_name = "FILE")]
    pub(crate) kubelet_client_certificate: PathBuf,
    /// Key of --kubelet-client-certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) kubelet_client_key: PathBuf,
    /// Port to serve the API on
    #[arg(long, value_name = "PORT", default_value_t = 4443)]
    pub(crate) secure_port: u16,
    #[command(flatten)]
    pub(crate) aggregation: AggregationArgs,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    if !(1..=3600).contains(&interval.as_secs()) {
        return Err("must be between 1s and 1h".to_owned());
    }
    Ok(interval)
}
