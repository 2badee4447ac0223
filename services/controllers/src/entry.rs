//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;

use trireme_monitoring::{Component, Publisher};
use trireme_service::{Launcher, report_startup_error};

use crate::Config;
use crate::nodes::ipam::MaskSizes;

/// The controller manager of a Trireme cluster.
#[derive(clap::Parser)]
#[command(name = "trireme-controllers", version)]
struct Flags {
    #[command(flatten)]
    config: Config,
    #[command(flatten)]
    mask_sizes: MaskSizes,
    /// Address at which Pods can scrape the metrics while a monitoring Service selects this component; 0.0.0.0 uses the
    /// source address of the default route. Without it, such a Service does not find this instance.
    #[arg(long, value_name = "IP")]
    metrics_advertise_address: Option<IpAddr>,
    /// Plain HTTP metrics listeners of this host's store members, to publish at --metrics-advertise-address.
    #[arg(long, value_name = "IP:PORT,…", value_delimiter = ',', requires = "metrics_advertise_address")]
    store_metrics_addresses: Vec<SocketAddr>,
    /// Carry out the advances of the API server's --enable-test-clock. This must be the only worker, and an administrator.
    #[arg(long)]
    enable_test_clock: bool,
}

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let Flags { config, mask_sizes, metrics_advertise_address, store_metrics_addresses, enable_test_clock } =
        match trireme_flags::parse(trireme_flags::Component::Controllers) {
            Ok(flags) => flags,
            Err(error) => return report_startup_error("controllers", &error.into()),
        };
    let mut publishers = Vec::new();
    if let Some(address) = metrics_advertise_address {
        publishers.push(Publisher::new(Component::CONTROLLERS, address));
        // The store has no credentials with which to authorize requests or to advertise itself.
        let forward = |member| Publisher::new(Component::STORE, address).forward_to(member);
        publishers.extend(store_metrics_addresses.into_iter().map(forward));
    }
    Launcher::new("controllers", config.common.clone())
        .run(|context| crate::run_with(config, mask_sizes, context, publishers, enable_test_clock))
}
