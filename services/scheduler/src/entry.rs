//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::net::IpAddr;
use std::process::ExitCode;

use trireme_monitoring::{Component, Publisher};
use trireme_service::{Launcher, report_startup_error};

use crate::Config;

#[derive(clap::Parser)]
#[command(name = "trireme-scheduler", about = "Assigns Pods to nodes.", disable_version_flag = true)]
struct Flags {
    #[command(flatten)]
    config: Config,
    /// Address at which Pods can scrape the metrics while a monitoring Service selects this component; 0.0.0.0 uses the
    /// source address of the default route. Without it, such a Service does not find this instance.
    #[arg(long, value_name = "IP")]
    metrics_advertise_address: Option<IpAddr>,
    /// Grow NodePools for unschedulable Pods, and shrink them by their idle nodes.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    node_pools: Option<bool>,
}

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let Flags { config, metrics_advertise_address, node_pools } =
        match trireme_flags::parse(trireme_flags::Component::Scheduler) {
            Ok(flags) => flags,
            Err(error) => return report_startup_error("scheduler", &error.into()),
        };
    let publisher = metrics_advertise_address.map(|address| Publisher::new(Component::SCHEDULER, address));
    let file = config.common.config.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
    Launcher::new("scheduler", config.common.clone()).run(|context| async move {
        // Released versions start with such a file.
        if file.is_some_and(|text| text.contains("kubescheduler.config.k8s.io/")) {
            tracing::warn!("--config has no effect: a KubeSchedulerConfiguration is not supported by Trireme");
        }
        Ok(crate::run_with(context, config, publisher, node_pools == Some(true)).await?)
    })
}
