//! `trireme fork`: a throwaway control plane with the objects of another cluster.

use std::{path::PathBuf, process::ExitCode};

use trireme_inspect::access::ConnectionFlags;

use super::{
    control_plane::{
        Components,
        server::{Server, Session, Signals},
    },
    forking::{self, sources},
};
use crate::{backup::PassphraseOptions, ui::terminal};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Start from this Checkpoint of the cluster, and not from its current objects.
    #[arg(long, value_name = "NAME", group = "source", conflicts_with = "namespace")]
    checkpoint: Option<String>,
    /// Start from a file of `trireme backup`.
    #[arg(long, value_name = "FILE", group = "source", conflicts_with = "ConnectionFlags")]
    backup: Option<PathBuf>,
    /// Start from a directory of `trireme dump`, whose Pod logs are served too.
    #[arg(long, value_name = "DIR", group = "source", conflicts_with = "ConnectionFlags")]
    dump: Option<PathBuf>,
    /// Keep the values of Secrets. By default they are empty.
    #[arg(long, conflicts_with = "dump")]
    secret_values: bool,
    /// Run the controllers and the scheduler, and simulate the nodes. By default nothing changes by itself.
    #[arg(long)]
    live: bool,
    /// Let an administrator inject faults into one user's requests.
    #[arg(long)]
    faults: bool,
    /// Let an administrator advance the clock.
    #[arg(long, requires = "live")]
    clock: bool,
    #[command(flatten)]
    passphrase: PassphraseOptions,
    #[command(flatten)]
    access: ConnectionFlags,
    #[command(flatten)]
    session: Session,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut signals = Signals::new()?;
        let server = signals.interrupt(start(options)).await?;
        server.serve(&options.session, &mut signals).await
    })
}

async fn start(options: &Options) -> anyhow::Result<Server> {
    let mut gaps = Vec::new();
    let fork = match options {
        Options { checkpoint: Some(name), .. } => sources::checkpoint(&options.access, name).await?,
        Options { backup: Some(file), .. } => sources::backup(file, &options.passphrase, &mut gaps).await?,
        Options { dump: Some(dir), .. } => sources::dump(dir)?,
        _ => {
            sources::cluster(&options.access, options.access.namespace.as_deref().unwrap_or_default(), &mut gaps)
                .await?
        }
    };
    for gap in gaps {
        eprintln!("warning: {}", terminal::sanitize(&gap));
    }
    let components = Components {
        faults: options.faults,
        clock: options.clock,
        adopts_nodes: options.live,
        ..Components::default()
    };
    let (server, api) = forking::start(fork, &components, |_| options.secret_values, options.dump.as_deref()).await?;
    for notice in trireme_inspect::notices::read(&api).await {
        eprintln!("{}", terminal::sanitize(&notice));
    }
    Ok(server)
}
