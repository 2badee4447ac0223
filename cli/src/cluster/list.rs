//! `trireme list`: the clusters that have names, and those of the user's projects.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use serde::Serialize;
use trireme_machine::state::{STATE_DIR, StateDir, foreign};

use crate::{
    rootless,
    ui::{kubeconfig, names, output::Output, state_dir, terminal},
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Cluster {
    name: Option<String>,
    status: Status,
    nodes: Option<usize>,
    rootless: bool,
    /// Whether it is the cluster of kubectl's current context.
    current: bool,
    state_dir: PathBuf,
}

#[derive(Debug, Serialize)]
enum Status {
    Running,
    Stopped,
    /// It was started with sudo.
    Unknown,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let parents = names::parent().into_iter().chain(state_dir::link_parents());
    let children = parents.flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let current = kubeconfig::current_cluster().map(|state| state.root().to_owned());
    let others = [PathBuf::from(STATE_DIR)].into_iter().chain(current.clone());
    let directories = BTreeSet::from_iter(children.chain(others).filter_map(|path| path.canonicalize().ok()));
    let mut clusters = Vec::from_iter(directories.iter().filter_map(|it| describe(it, current.as_ref() == Some(it))));
    clusters.sort_by_key(|cluster| cluster.name.is_none());
    if options.output != Output::Text {
        return options.output.print(&clusters);
    }
    if clusters.is_empty() {
        eprintln!("There are no clusters. Create one with `trireme up --name NAME`.");
        return Ok(());
    }
    let width = clusters.iter().flat_map(|cluster| &cluster.name).map(String::len).fold("NAME".len(), usize::max);
    terminal::line(format_args!("CURRENT  {:<width$}  STATUS   NODES  STATE DIRECTORY", "NAME"))?;
    for Cluster { name, status, nodes, current, state_dir, .. } in clusters {
        let current = if current { "*" } else { "" };
        let name = name.as_deref().unwrap_or("-");
        let status = format!("{status:?}");
        let nodes = nodes.map_or_else(|| "-".to_owned(), |nodes| nodes.to_string());
        let directory = terminal::sanitize(&state_dir.display().to_string());
        terminal::line(format_args!("{current:<7}  {name:<width$}  {status:<7}  {nodes:<5}  {directory}"))?;
    }
    Ok(())
}

fn describe(directory: &Path, current: bool) -> Option<Cluster> {
    let name = names::of(directory);
    let state = StateDir::existing(directory)?;

    // A name's directory may have only the files that `delete` has kept. One that cannot be read is most likely root's.
    let is_unfinished_or_roots = name.is_some() && (state.is_rootless() || fs::read_dir(directory).is_err());
    if !is_unfinished_or_roots && !foreign::is_state_dir(directory) {
        return None;
    }

    let is_running = state_dir::check_access(directory).and_then(|()| rootless::is_running(&state));
    let simulated = state.spec().ok().flatten().map_or(0, |spec| spec.simulated_nodes);
    Some(Cluster {
        name,
        status: is_running
            .map_or(Status::Unknown, |is_running| if is_running { Status::Running } else { Status::Stopped }),
        nodes: state.cluster().ok().flatten().map(|cluster| cluster.nodes.len() + usize::from(simulated)),
        rootless: state.is_rootless(),
        current,
        state_dir: directory.to_owned(),
    })
}
