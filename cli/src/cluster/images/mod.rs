//! `trireme image`.

mod docker;
mod stored;

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, ensure};
use trireme_machine::{
    images::{LoadedImages, builtin, local, pool},
    state::StateDir,
    tilde,
};

use crate::{
    rootless::Namespaces,
    ui::{kubeconfig, output::Output, state_dir, terminal},
};

/// The subcommands of `trireme image`.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Loads local images onto every node.
    ///
    /// The target is the cluster running in ./.trireme, or else the Docker Compose cluster, or else that of kubectl's
    /// current context.
    Load(Load),
    /// Lists the images of this machine's nodes.
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        cluster: stored::Cluster,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Output::Text)]
        output: Output,
    },
    /// Removes images from this machine's nodes, unless a Pod uses one of them.
    #[command(visible_alias = "rm")]
    Remove {
        /// The name or the ID of an image.
        #[arg(required = true, value_name = "NAME|ID")]
        images: Vec<String>,
        #[command(flatten)]
        cluster: stored::Cluster,
    },
    /// Removes the images that no Pod uses, except for the built-in and the loaded ones.
    Prune(stored::Cluster),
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
        Command::List { cluster, output } => cluster.list(*output),
        Command::Remove { images, cluster } => cluster.remove(images),
        Command::Prune(cluster) => cluster.prune(),
        Command::Load(options) => {
            let target = Target::find(options)?;
            for image in &options.images {
                load(image, &target).with_context(|| format!("failed to load {image}"))?;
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

/// Passes an archive to a `trireme image load -` that is closer to the nodes, and prints the result itself.
fn pipe(archive: &mut dyn Read, command: &mut std::process::Command) -> anyhow::Result<()> {
    let program = command.get_program().display().to_string();
    let mut child = command.stdin(Stdio::piped()).spawn().with_context(|| format!("failed to run {program}"))?;
    let copied = io::copy(archive, &mut child.stdin.take().context("no standard input")?);
    ensure!(child.wait()?.success(), "the node reported an error");
    Ok(copied.map(drop)?)
}

/// The cluster that receives the images.
enum Target {
    /// A `trireme up` cluster, or one joined node.
    Local(StateDir),
    /// One that runs without root. The archive is read outside its namespaces, where the user's Docker client works.
    Rootless(Namespaces, PathBuf),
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
                match (docker::node_container(&project), kubeconfig::running_cluster()) {
                    (Ok(container), _) => Ok(Self::Compose(container)),
                    (Err(_), Some(current)) => {
                        state_dir::check_current_access(current.root())?;
                        Self::local(current.root())
                    }
                    (Err(compose_error), None) => anyhow::bail!("no cluster found: {local_error:#}; {compose_error:#}"),
                }
            }),
        }
    }

    fn local(directory: &Path) -> anyhow::Result<Self> {
        state_dir::check_access(directory)?;
        if let Some(namespaces) = Namespaces::of(directory)? {
            return Ok(Self::Rootless(namespaces, directory.to_owned()));
        }
        let state = StateDir::existing(directory);
        let state = state.with_context(|| format!("no node is running in {}", directory.display()))?;
        local::running_nodes(&state).map(|_| Self::Local(state))
    }

    fn load(&self, archive: &mut dyn Read) -> anyhow::Result<()> {
        let (names, nodes) = match self {
            Self::Compose(container) => return pipe(archive, &mut docker::load_command(container)),
            Self::Rootless(namespaces, directory) => {
                return pipe(archive, namespaces.command()?.args(["image", "load", "-", "--state-dir"]).arg(directory));
            }
            Self::Pool(directory) => LoadedImages::new(directory).add(archive, |_| pool::distribute(directory))?,
            Self::Local(state) if state.is_joined_node() => local::load(state, archive, |_| Ok(()))?,
            Self::Local(state) => trireme_lifecycle::images::load(state, archive)?,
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
