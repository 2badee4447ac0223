//! `trireme remove`: takes another machine out of the cluster.

use anyhow::Context as _;
use trireme_machine::state::{STATE_DIR, StateDir};
use trireme_proto::trireme::agent::v1::RemoveMachineRequest;

use crate::ui::{operation, state_dir::StateDirArg};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The machine's Node. A machine of the control plane can also be named by its IP address.
    name: String,
    /// Revoke a joined node's certificates although its Node is already gone.
    #[arg(long)]
    force: bool,
    /// State directory of this machine of the control plane.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.exact()?;
    let no_cluster = || format!("there is no control plane in {}; use --state-dir", directory.display());
    let state = StateDir::existing(directory).with_context(no_cluster)?;
    state.cluster()?.with_context(no_cluster)?;
    let mut request = RemoveMachineRequest::default();
    request.name.clone_from(&options.name);
    request.force = options.force;
    let request = &request;
    operation::run(&state, |mut agent| async move { agent.remove_machine(request.clone()).await })
}
