//! `trireme fork`: a throwaway control plane with the objects of another cluster.

use std::{path::PathBuf, process::ExitCode};

use trireme_inspect::access::ConnectionFlags;
use trireme_machinery::meta;
use trireme_testing::Fork;

use super::{
    control_plane::{
        Components,
        server::{Server, Session, Signals},
    },
    forking::{self, gaps::Gaps, sources},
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
    let mut gaps = Gaps::default();
    let fork = match options {
        Options { checkpoint: Some(name), .. } => sources::checkpoint(&options.access, name).await?,
        Options { backup: Some(file), .. } => sources::backup(file, &options.passphrase, &mut gaps).await?,
        Options { dump: Some(dir), .. } => sources::dump(dir)?,
        _ => {
            sources::cluster(&options.access, options.access.namespace.as_deref().unwrap_or_default(), &mut gaps)
                .await?
        }
    };
    for warning in gaps.warnings().into_iter().chain(consequences(options, &fork, &gaps)) {
        eprintln!("warning: {}", terminal::sanitize(&warning));
    }
    let components = Components {
        faults: options.faults,
        clock: options.clock,
        adopts_nodes: options.live,
        ..Components::default()
    };
    let (server, api) =
        forking::start(fork, &gaps, &components, |_| options.secret_values, options.dump.as_deref()).await?;
    for notice in trireme_inspect::notices::read(&api).await {
        eprintln!("{}", terminal::sanitize(&notice));
    }
    Ok(server)
}

/// How the fork will mislead its user because of what it lacks.
fn consequences(options: &Options, fork: &Fork, gaps: &Gaps) -> impl Iterator<Item = String> {
    let lacks_pods = options.access.namespace.is_some() || gaps.lacks_some("pods");
    let has_releases = fork.objects.iter().any(|it| meta::kind(it) == "Secret" && it["type"] == "helm.sh/release.v1");
    let all = [
        (options.live && gaps.lacks("nodes"), "the fork's Nodes are stand-ins without taints, on which every Pod fits"),
        (
            options.live && !gaps.lacks("nodes") && lacks_pods,
            "the fork lacks the Pods of other namespaces, so its nodes have more free capacity than those of its source",
        ),
        (
            has_releases && !options.secret_values && options.dump.is_none(),
            "Helm stores its releases in Secrets, so it sees them only with --secret-values",
        ),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned())
}
