//! `trireme fork`: a throwaway control plane with the objects of another cluster.
//!
//! `sources` reads them, `prepare` makes them safe to serve, and the API server loads them from its `--fork-dir`.

mod prepare;
mod sources;

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use trireme_inspect::access::{Api, ConnectionFlags};
use trireme_testing::{FORK_FILE, Fork};

use super::control_plane::{
    Components,
    server::{Server, Session, Signals},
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
    let mut fork = match options {
        Options { checkpoint: Some(name), .. } => sources::checkpoint(&options.access, name).await?,
        Options { backup: Some(file), .. } => sources::backup(file, &options.passphrase).await?,
        Options { dump: Some(dir), .. } => sources::dump(dir)?,
        _ => sources::cluster(&options.access).await?,
    };
    prepare::complete(&mut fork.objects);
    if !options.secret_values {
        fork.objects.iter_mut().for_each(prepare::drop_secret_values);
    }
    if options.live {
        fork.frozen_at = None;
        prepare::simulate(&mut fork.objects);
    }
    let mut server = Server::new()?;
    let components = Components {
        faults: options.faults,
        clock: options.clock,
        adopts_nodes: options.live,
        ..Components::default()
    };
    let mut flags =
        Vec::from_iter(prepare::service_ranges(&fork.objects).map(|it| format!("--service-cluster-ip-range={it}")));
    flags.push(write(&server, &fork, options.dump.as_deref())?);
    drop(fork);
    let api: Api = server.start(&components, &flags).await?;
    for notice in trireme_inspect::notices::read(&api).await {
        eprintln!("{}", terminal::sanitize(&notice));
    }
    Ok(server)
}

/// Writes what the API server loads, and returns the flag that names it.
fn write(server: &Server, fork: &Fork, dump: Option<&Path>) -> anyhow::Result<String> {
    let dir = server.path("fork");
    fs::create_dir(&dir)?;
    fs::write(dir.join(FORK_FILE), serde_json::to_vec(fork)?).context("cannot write the fork's objects")?;
    // The dump's own link could lead to any of this user's files.
    if let Some(logs) = dump.map(|dump| dump.join("pods")).filter(|logs| logs.is_dir() && !logs.is_symlink()) {
        std::os::unix::fs::symlink(std::path::absolute(logs)?, dir.join("pods"))?;
    }
    Ok(format!("--fork-dir={}", dir.display()))
}
