//! `trireme test`: a server for tests, and the commands of its API.

mod explore;
mod reset;

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use trireme_inspect::access::{Api, ConnectionFlags};
use trireme_machinery::duration;
use trireme_testing::{CHECKPOINTS, CLOCK_ADVANCES, ClockStatus};

use super::{
    control_plane::{
        Components,
        server::{Server, Session, Signals},
    },
    objects,
};
use crate::ui::{arguments::parse_duration, terminal};

/// The subcommands.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Runs an empty, throwaway control plane, without root.
    Server(ServerOptions),
    /// Saves the cluster's objects under a name.
    Checkpoint {
        /// The name of the new Checkpoint.
        name: String,
        #[command(flatten)]
        access: ConnectionFlags,
    },
    /// Returns the whole cluster's objects to a checkpoint.
    Reset(reset::Options),
    /// Moves the cluster's clock ahead, and waits until its controllers have caught up.
    Advance {
        /// How far, such as `90m` or `24h`.
        #[arg(value_parser = parse_duration)]
        duration: Duration,
        #[command(flatten)]
        access: ConnectionFlags,
    },
    /// Runs a test once for each fault that its operator could meet, and reports the runs that end differently.
    Explore(explore::Options),
}

#[derive(clap::Args)]
pub(crate) struct ServerOptions {
    #[command(flatten)]
    components: Components,
    /// A flag for the API server, such as `feature-gates=WatchList=false`. May be repeated.
    #[arg(long, value_name = "FLAG=VALUE")]
    apiserver_flag: Vec<String>,
    #[command(flatten)]
    session: Session,
}

pub(crate) fn run(command: &Command) -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(execute(command))
}

async fn execute(command: &Command) -> anyhow::Result<ExitCode> {
    let create =
        async |access, resource, object| objects::create(&connect(access).await?, resource, object, false).await;
    let text = match command {
        Command::Server(options) => return serve(options).await,
        Command::Explore(options) => return explore::run(options).await,
        Command::Checkpoint { name, access } => {
            let created = create(access, CHECKPOINTS, json!({"metadata": {"name": name}})).await?;
            format!("Saved {} objects as the checkpoint {name}.", created["status"]["objects"])
        }
        Command::Reset(options) => return reset::run(options).await.map(|()| ExitCode::SUCCESS),
        Command::Advance { duration, access } => {
            let spec = json!({"duration": format!("{}ms", duration.as_millis())});
            let offset = ClockStatus::of(&create(access, CLOCK_ADVANCES, json!({"spec": spec})).await?).offset();
            format!("The clock is {} ahead.", duration::format(offset.as_nanos().try_into()?))
        }
    };
    terminal::line(terminal::sanitize(&text)).map(|()| ExitCode::SUCCESS)
}

async fn serve(options: &ServerOptions) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::new()?;
    let mut server = Server::new()?;
    let flags = Vec::from_iter(options.apiserver_flag.iter().map(|flag| format!("--{}", flag.trim_start_matches('-'))));
    signals.interrupt(server.start(&options.components, &flags)).await?;
    server.serve(&options.session, &mut signals).await
}

async fn connect(access: &ConnectionFlags) -> anyhow::Result<Api> {
    anyhow::ensure!(access.namespace.is_none(), "--namespace does not apply: this command affects the whole cluster");
    objects::connect(access).await
}
