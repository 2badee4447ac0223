//! `trireme rotate-keys`: replaces the cluster's keys while it runs.

use anyhow::Context as _;
use trireme_machine::state::{STATE_DIR, StateDir};
use trireme_proto::trireme::agent::v1::RotateKeysRequest;

use crate::ui::{operation, state_dir::StateDirArg};

/// The command line.
#[derive(clap::Args)]
#[command(
    after_help = "Every machine must be running. Services restart, one machine of the control plane at a time, and \
                        Pods keep running. If it fails, fix the cause and run it again."
)]
pub(crate) struct Options {
    /// State directory of this machine of the control plane.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Stop accepting the old keys.
    #[arg(long)]
    finish: bool,
    /// Finish without giving Pods two minutes to read their new tokens.
    #[arg(long, requires = "finish")]
    force: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.exact()?;
    let no_cluster = || format!("there is no control plane in {}; use --state-dir", directory.display());
    let state = StateDir::existing(directory).with_context(no_cluster)?;
    state.cluster()?.with_context(no_cluster)?;
    let request = RotateKeysRequest { finish: options.finish, force: options.force };
    operation::run(&state, |mut agent| async move { agent.rotate_keys(request).await })
}
