//! `trireme agent` runs a machine with its stored settings. `trireme-agent` is the same, except that it leaves the
//! planning of a control plane to `up`.

mod forward;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, ensure};
use clap::Parser as _;
use trireme_lifecycle::worker;
use trireme_machine::{
    host::prerequisites,
    state::{StateDir, joined::STATE_DIR},
};

use crate::{
    ui::terminal,
    up::{self, supervise},
};

/// Keeps the processes of a machine running.
#[derive(clap::Parser)]
#[command(name = "trireme-agent", version)]
struct Standalone {
    #[command(flatten)]
    options: Options,
    /// Pass one request from another machine to the running agent; the kubelet does this.
    #[arg(long, hide = true)]
    request: Option<forward::Request>,
}

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory created by `trireme join` or `trireme up`.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
}

/// The entry point of `trireme-agent`.
pub(crate) fn main() -> ExitCode {
    trireme_service::list_flags_if_requested(<Standalone as clap::CommandFactory>::command);
    let Standalone { options, request } = Standalone::parse();
    if let Some(request) = request {
        return forward::handle(StateDir::existing(&options.state_dir).as_ref(), request);
    }
    // `up` has planned a control plane's processes, and may be waiting for them.
    let planned = StateDir::existing(&options.state_dir).filter(|state| !state.is_joined_node());
    terminal::exit_code(planned.map_or_else(|| run(&options), |state| supervise::serve(&state, || Ok(()))))
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.display();
    let not_joined = || format!("{directory} holds no joined node; run the command that `trireme token create` prints");
    let state = StateDir::existing(&options.state_dir).with_context(not_joined)?;
    crate::rootless::check_user(&state)?;
    if state.cluster()?.is_some() {
        return up::serve_stored(&state);
    }
    ensure!(state.is_joined_node(), not_joined());
    prerequisites::check_node(&worker::replacements(&state)?)?;
    up::serve_worker(&state)
}
