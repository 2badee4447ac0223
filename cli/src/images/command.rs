//! `trireme image`.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use super::{LoadedImages, builtin, docker, pool};
use crate::{admin::AdminClient, state::StateDir, terminal, tilde};

/// The subcommands of `trireme image`.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Loads local images onto every node, including nodes that start later, except for joined machines.
    ///
    /// The target is the cluster running in ./.trireme, or else the Docker Compose cluster.
    Load(Load),
    /// Writes the built-in pause and echo images to a directory as OCI archives.
    Export {
        /// The directory, which is created if necessary.
        directory: PathBuf,
    },
}

/// The options of `trireme image load`.
#[derive(clap::Args)]
pub(crate) struct Load {
    /// A local Docker image, a Docker or OCI archive (optionally gzipped), or - for an archive on standard input.
    #[arg(required = true, value_name = "NAME|FILE")]
    images: Vec<String>,
    /// Load into the `trireme up` cluster with this state directory.
    #[arg(long, value_name = "DIR", group = "target")]
    state_dir: Option<PathBuf>,
    /// Load into this Docker Compose project.
    #[arg(long, value_name = "NAME", group = "target")]
    compose_project: Option<String>,
    /// Load into the `trireme node` processes that share this directory.
    #[arg(long, value_name = "DIR", env = "TRIREME_NODES_DIR", group = "target")]
    nodes_dir: Option<PathBuf>,
}

pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Export { directory } => export(directory).with_context(|| directory.display().to_string()),
        Command::Load(options) => {
            let target = Target::find(options)?;
            for image in &options.images {
                load(image, &target).with_context(|| format!("failed to load {image}"))?;
            }
            if let Target::Local(state, _) = &target {
                warn_about_joined_nodes(state);
            }
            Ok(())
        }
    }
}

fn export(directory: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    for image in builtin::IMAGES {
        let path = directory.join(format!("{}.tar", image.name));
        fs::write(&path, image.archive()?)?;
        terminal::line(path.display())?;
    }
    Ok(())
}

fn load(image: &str, target: &Target) -> anyhow::Result<()> {
    // A directory is often named like the image that is built from it.
    let path = tilde::expand(image.as_ref());
    match fs::metadata(&path) {
        _ if image == "-" => target.load(&mut io::stdin()),
        Ok(metadata) if !metadata.is_dir() => target.load(&mut File::open(&path)?),
        _ => docker::save(image, |archive| target.load(archive)),
    }
}

fn warn_about_joined_nodes(state: &StateDir) {
    let nodes = match joined_nodes(state) {
        Ok(nodes) if !nodes.is_empty() => format!("the joined nodes {}", nodes.join(", ")),
        Err(_) if state.join_address_file().exists() => "joined nodes".to_owned(),
        _ => return,
    };
    eprintln!(
        "warning: not loaded on {}; use a registry, or put the archive into the directory of `trireme join --images`",
        terminal::sanitize(&nodes)
    );
}

/// The Nodes that `trireme up` does not run.
fn joined_nodes(state: &StateDir) -> anyhow::Result<Vec<String>> {
    let (api, runtime) =
        (AdminClient::open(state)?, tokio::runtime::Builder::new_current_thread().enable_all().build()?);
    let list = runtime.block_on(async {
        tokio::time::timeout(trireme_agent::probe::CHECK_TIMEOUT * 2, api.get("/api/v1/nodes")).await
    })??;
    let names = list["items"].as_array().into_iter().flatten().filter_map(|node| node["metadata"]["name"].as_str());
    let cluster = state.cluster()?.unwrap_or_default();
    let is_local = |name: &str| (1..=u8::MAX).any(|n| cluster.node_name(n) == name && state.node_dir(n).exists());
    Ok(names.filter(|name| !is_local(name)).map(str::to_owned).collect())
}

/// The cluster that receives the images.
enum Target {
    /// A `trireme up` cluster, with the number and containerd socket of each running node.
    Local(StateDir, Vec<(u8, PathBuf)>),
    /// Nodes that share this directory.
    Pool(PathBuf),
    /// A Compose cluster, reached through this node container.
    Compose(String),
}

impl Target {
    fn find(options: &Load) -> anyhow::Result<Self> {
        match (&options.state_dir, &options.compose_project, &options.nodes_dir) {
            (Some(directory), ..) => Self::local(directory),
            (_, Some(project), _) => docker::node_container(project).map(Self::Compose),
            (.., Some(directory)) => Ok(Self::Pool(directory.clone())),
            _ => Self::local(Path::new(".trireme")).or_else(|local_error| {
                let project = std::env::var("COMPOSE_PROJECT_NAME").unwrap_or_else(|_| "trireme".to_owned());
                let container = docker::node_container(&project);
                container
                    .map(Self::Compose)
                    .map_err(|compose_error| anyhow::anyhow!("no cluster found: {local_error:#}; {compose_error:#}"))
            }),
        }
    }

    fn local(directory: &Path) -> anyhow::Result<Self> {
        let no_nodes = || format!("no node is running in {}", directory.display());
        let state = StateDir::existing(directory).with_context(no_nodes)?;
        let cluster = state.cluster()?.with_context(no_nodes)?;
        let sockets = cluster.nodes.keys().map(|n| (*n, state.socket(*n)));
        let running: Vec<_> = sockets.filter(|(_, socket)| UnixStream::connect(socket).is_ok()).collect();
        ensure!(!running.is_empty(), no_nodes());
        Ok(Self::Local(state, running))
    }

    fn load(&self, archive: &mut dyn Read) -> anyhow::Result<()> {
        let (names, nodes) = match self {
            Self::Compose(container) => return docker::load_via(container, archive),
            Self::Pool(directory) => LoadedImages::new(directory).add(archive, || pool::distribute(directory))?,
            Self::Local(state, nodes) => {
                let (loaded, cluster) = (LoadedImages::new(state.root()), state.cluster()?.unwrap_or_default());
                let sync = |(n, socket): &(u8, PathBuf)| {
                    loaded.sync(&state.node_dir(*n), socket).map(|()| cluster.node_name(*n))
                };
                loaded.add(archive, || nodes.iter().map(sync).collect())?
            }
        };
        for name in names.iter().map(|name| terminal::sanitize(name)) {
            terminal::line(format_args!("loaded {name} on {}", nodes.join(", ")))?;
            if name.ends_with(":latest") {
                eprintln!(
                    "warning: Pods pull :latest from a registry by default; use another tag, or imagePullPolicy: IfNotPresent"
                );
            }
        }
        Ok(())
    }
}
