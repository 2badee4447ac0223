//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::path::PathBuf;
use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Config;

/// The cluster's key-value store, compatible with etcd's v3 API.
#[derive(clap::Parser)]
#[command(name = "trireme-store", version)]
struct Flags {
    #[command(flatten)]
    config: Config,
    /// Write the data of a stopped member to this file as a snapshot, and exit. The data directory is not changed.
    #[arg(long, value_name = "FILE")]
    export_snapshot: Option<PathBuf>,
    /// A file apart from the data, which is created once the cluster has started, unless its filesystem is read-only. While
    /// it exists, a member without data waits for one that has some, and never starts an empty cluster.
    #[arg(long, value_name = "FILE")]
    started_marker: Option<PathBuf>,
    /// Serve /metrics on an http URL of --listen-metrics-urls to every client, as etcd does.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = clap::ArgAction::Set)]
    public_metrics: bool,
}

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let Flags { config, export_snapshot, started_marker, public_metrics } =
        match trireme_flags::parse(trireme_flags::Component::Store) {
            Ok(flags) => flags,
            Err(error) => return report_startup_error("store", &error.into()),
        };
    if let Some(file) = export_snapshot {
        return match crate::export::run(&config.data_dir(), &file) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => report_startup_error("store", &error.into()),
        };
    }
    let launcher = Launcher::new("store", config.common.clone()).instance(config.name.clone());
    launcher.run(|context| async move {
        for gate in config.tuning_gates() {
            tracing::warn!("feature gate {gate} has no effect: it only tunes etcd's performance");
        }
        Ok(crate::serve::run_guarded(config, started_marker, public_metrics, context).await?)
    })
}
