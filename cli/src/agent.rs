//! `trireme agent` runs a machine with its stored settings. `trireme-agent` is the same, except that it leaves the
//! planning of a control plane to `up`.

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, ensure};
use clap::Parser as _;
use trireme_machine::{
    host::prerequisites,
    state::{StateDir, joined::STATE_DIR, lock},
    teardown,
};

use crate::{node_service, requests, supervise, up, worker};

/// Keeps the processes of a machine running.
#[derive(clap::Parser)]
#[command(name = "trireme-agent", version)]
struct Standalone {
    #[command(flatten)]
    options: Options,
    /// Handle one request from another machine; the kubelet does this.
    #[arg(long, hide = true)]
    request: Option<requests::Request>,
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
        return requests::handle(StateDir::existing(&options.state_dir).as_ref(), request);
    }
    // `up` has planned a control plane's processes, and may be waiting for them.
    let planned = StateDir::existing(&options.state_dir).filter(|state| !state.is_joined_node());
    crate::terminal::exit_code(planned.map_or_else(|| run(&options), |state| supervise::serve(&state, || Ok(()))))
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.display();
    let not_joined = || format!("{directory} holds no joined node; run the command that `trireme token create` prints");
    let state = StateDir::existing(&options.state_dir).with_context(not_joined)?;
    if state.cluster()?.is_some() {
        return up::serve_stored(&state);
    }
    ensure!(state.is_joined_node(), not_joined());
    prerequisites::check_node(&worker::replacements(&state)?)?;
    serve_worker(&state)
}

/// Runs a joined node until SIGTERM or SIGINT.
pub(crate) fn serve_worker(state: &StateDir) -> anyhow::Result<()> {
    let _lock = lock::try_acquire(state.root())?.context("this node is already running")?;
    let processes = state.processes();
    // The agent of an earlier release wrote no pid files. If it was killed, its processes still have their ports.
    if processes.names()?.is_empty() && processes.any_started_here()? {
        teardown::stop(state)?;
    }
    if let Err(error) = node_service::upgrade(state) {
        eprintln!("warning: failed to update {}: {error:#}", node_service::UNIT);
    }
    match worker::plan_start(state).and_then(|(plan, prepare)| supervise::submit_node(&processes, plan, prepare)) {
        Ok(prepare) => supervise::serve(state, prepare),
        Err(error) => supervise::resume(state.root(), error),
    }
}
