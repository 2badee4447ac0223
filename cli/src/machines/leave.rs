//! `trireme leave`: takes this machine out of its cluster.

use std::path::PathBuf;

use anyhow::Context as _;
use trireme_lifecycle::membership::remove;
use trireme_machine::{
    host::systemd,
    state::{StateDir, joined},
    teardown,
};

use crate::{ui::terminal, up::node_service};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of this machine.
    #[arg(long, value_name = "DIR", default_value = joined::STATE_DIR)]
    state_dir: PathBuf,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let not_joined = || format!("{} holds no machine that can leave; use --state-dir", options.state_dir.display());
    terminal::line(remove::leave(&StateDir::existing(&options.state_dir).with_context(not_joined)?, stop)?)
}

fn stop(state: &StateDir) -> anyhow::Result<()> {
    if systemd::is_available() {
        node_service::uninstall(state)?;
    }
    teardown::stop(state).map(drop)
}
