//! `trireme status`: prints whether a cluster is healthy.

use std::process::ExitCode;

use trireme_machine::state::{STATE_DIR, StateDir};

use super::report::{ClusterStatus, inspect, render};
use crate::ui::{state_dir::StateDirArg, terminal};

/// The command line.
#[derive(clap::Args)]
#[command(after_help = "Exit status: 0 if the cluster is healthy, 1 if it is degraded, 3 if it is stopped or absent.")]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "text")]
    output: Format,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Format {
    Text,
    Json,
}

/// Prints the report. Takes no lock, so it also works while `up` is running.
pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let state = StateDir::existing(&options.state_dir.find()?).map_or_else(|| options.state_dir.deleted(), Ok)?;
    let report = trireme_machine::runtime()?.block_on(inspect(&state))?;
    terminal::line(match options.output {
        Format::Text => terminal::sanitize(&render(&report)),
        Format::Json => serde_json::to_string_pretty(&report)?,
    })?;
    Ok(ExitCode::from(match report.status {
        ClusterStatus::Healthy => 0,
        ClusterStatus::Degraded => 1,
        ClusterStatus::Stopped | ClusterStatus::NotFound => 3,
    }))
}
