//! `trireme image list`, `remove` and `prune`: the images that the nodes of this machine have.

use std::{
    env,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use indicatif::HumanBytes;
use trireme_machine::{
    images::{
        listing::{Image, Node},
        local,
        removal::{self, Removal},
    },
    state::{STATE_DIR, StateDir},
};

use crate::{
    rootless,
    ui::{
        output::Output,
        state_dir::{self, StateDirArg},
        terminal,
    },
    up::container::{CONTAINERD_SOCKET, NODE_DIRECTORY_LINK},
};

/// The cluster whose images are meant.
#[derive(clap::Args)]
pub(crate) struct Cluster {
    /// State directory of the cluster. In a node's container, the default is that node.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
}

/// The running nodes, and the directory that holds their loaded archives.
struct Nodes {
    root: PathBuf,
    all: Vec<Node>,
}

impl Cluster {
    pub(super) fn list(&self, output: Output) -> anyhow::Result<()> {
        let images = removal::list(&self.nodes()?.all)?;
        if output != Output::Text {
            return output.print(&images);
        }

        let mut rows = vec![["NODE", "IMAGE", "ID", "SIZE", "SOURCE", "PODS"].map(str::to_owned)];
        rows.extend(images.iter().flat_map(table_rows));
        let [node_width, name_width] =
            [0, 1].map(|column| rows.iter().map(|row| row[column].len()).fold(0, usize::max));
        for [node, name, id, size, source, pods] in rows {
            let line = format!("{node:<node_width$}  {name:<name_width$}  {id:<12}  {size:>10}  {source:<8}  {pods}");
            terminal::line(terminal::sanitize(&line))?;
        }
        Ok(())
    }

    pub(super) fn remove(&self, images: &[String]) -> anyhow::Result<()> {
        let nodes = self.nodes()?;
        report(&removal::remove(&nodes.root, &nodes.all, images)?)
    }

    pub(super) fn prune(&self) -> anyhow::Result<()> {
        report(&removal::prune(&self.nodes()?.all)?)
    }

    fn nodes(&self) -> anyhow::Result<Nodes> {
        if self.state_dir.is_default()
            && env::var_os("TRIREME_NODES_DIR").is_some()
            && let Ok(directory) = Path::new(NODE_DIRECTORY_LINK).canonicalize()
        {
            let name = directory.file_name().context("the node has no name")?.to_string_lossy().into_owned();
            let root = directory.parent().context("the node's directory has no parent")?.to_owned();
            return Ok(Nodes { root, all: vec![Node::new(name, directory, CONTAINERD_SOCKET.into())] });
        }

        let directory = self.state_dir.find()?;
        state_dir::check_access(&directory)?;
        rootless::enter(&directory)?;
        let state = StateDir::existing(&directory).with_context(|| {
            format!(
                "there is no cluster in {}; under Compose, put `docker compose exec node` before this command",
                directory.display()
            )
        })?;

        let running = local::running_nodes(&state)?;
        let all = running.into_iter().map(|(name, directory, socket)| Node::new(name, directory, socket)).collect();
        Ok(Nodes { root: state.root().to_owned(), all })
    }
}

/// One row for each name.
fn table_rows(image: &Image) -> Vec<[String; 6]> {
    let names = if image.names.is_empty() { vec!["<none>".to_owned()] } else { image.names.clone() };
    names.into_iter().map(|name| table_row(image, name)).collect()
}

fn table_row(image: &Image, name: String) -> [String; 6] {
    let size = HumanBytes(image.size).to_string();
    let source = format!("{:?}", image.source);
    [image.node.clone(), name, short_id(image), size, source, image.used_by.len().to_string()]
}

fn short_id(image: &Image) -> String {
    image.id.trim_start_matches("sha256:").chars().take(12).collect()
}

fn report(removals: &[Removal]) -> anyhow::Result<()> {
    if removals.is_empty() {
        return terminal::line("no image was removed");
    }
    for removal in removals {
        let what = if removal.names.is_empty() { short_id(&removal.image) } else { removal.names.join(", ") };
        let note = if removal.is_whole() { "" } else { "; the image stays under its other names" };
        terminal::line(terminal::sanitize(&format!("removed {what} from {}{note}", removal.image.node)))?;
    }
    Ok(())
}
