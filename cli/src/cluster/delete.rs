//! `trireme delete`: stops a cluster, and deletes its files and its entries in the user's kubeconfig.

use std::{
    fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, bail, ensure};
use trireme_machine::{
    binaries, multicall,
    state::{STATE_DIR, StateDir, foreign, lock},
    teardown,
};

use crate::{
    rootless,
    ui::{
        kubeconfig::{kubectl_files, merge},
        names,
        state_dir::{self, StateDirArg},
        terminal,
    },
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.explicit()?;
    let name = names::of(directory);
    let absent = || match &name {
        Some(name) => format!("there is no cluster named {name}; `trireme list` shows yours"),
        None => format!("there is no cluster in {}", directory.display()),
    };
    let state = StateDir::existing(directory).with_context(absent)?;
    // Trireme has created such a directory for this cluster alone.
    let is_exclusive = names::of(state.root()).is_some()
        || state_dir::link_parents()?.iter().any(|parent| state.root().parent() == Some(parent));
    ensure!(is_exclusive || foreign::is_state_dir(state.root()), absent());
    rootless::check_user(&state)?;
    let has_joined = state.is_joined_node() || state.cluster().ok().flatten().is_some_and(|it| it.joined().is_some());
    ensure!(!has_joined, "this machine has joined another's cluster; take it out with `trireme leave`");
    let title = terminal::sanitize(&name.unwrap_or_else(|| format!("in {}", state.root().display())));
    eprintln!("This deletes the cluster {title} for good, with {}.", losses(&state));
    if !options.yes {
        confirm()?;
    }

    let mut down = binaries::command(multicall::current_binary()?);
    let stopped =
        down.args(["down", "--state-dir"]).arg(state.root()).stdout(Stdio::null()).stderr(Stdio::piped()).output()?;
    ensure!(
        stopped.status.success(),
        "failed to stop the cluster: {}",
        String::from_utf8_lossy(&stopped.stderr).trim()
    );
    let _lock = lock::acquire(state.root())?;
    ensure!(!rootless::is_running(&state)?, "the cluster was started again meanwhile");
    remove_files(&state, is_exclusive)?;
    if directory.is_symlink() && !state.root().exists() {
        fs::remove_file(directory).with_context(|| directory.display().to_string())?;
    }
    if let Err(error) = kubectl_files().and_then(|files| merge::remove(state.root(), &files)) {
        eprintln!("warning: failed to remove its context: {}", terminal::sanitize(&format!("{error:#}")));
    }
    let rest = if state.root().exists() { " The directory stays, because it has other files." } else { "" };
    terminal::line(format_args!("Deleted the cluster {title}.{rest}"))
}

fn losses(state: &StateDir) -> String {
    let entries =
        |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let nodes = entries(state.root().join("nodes"));
    let volumes = nodes.flat_map(|node| entries(node.join("local-path"))).filter(|path| path.is_dir()).count();
    let backups = entries(state.data_dir("backups")).count();
    let count = |number: usize, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    let mut losses = "its objects, keys, history and images".to_owned();
    losses.extend((volumes > 0).then(|| format!(", and the data of {}", count(volumes, "volume"))));
    losses.extend((backups > 0).then(|| format!(", and {}", count(backups, "scheduled backup"))));
    losses.extend(state.join_address_file().exists().then_some(". Other machines may have joined it"));
    losses
}

fn confirm() -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was deleted; standard input is no terminal, so confirm with --yes");
    eprint!("Delete it? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was deleted");
    Ok(())
}

/// Links are not followed, and a directory that also has other uses keeps its other files.
fn remove_files(state: &StateDir, is_exclusive: bool) -> anyhow::Result<()> {
    let root = state.root();
    let own = Vec::from_iter(foreign::own_entries().map(|name| root.join(name)));
    for path in &own {
        if teardown::has_mounts(path)? {
            bail!(
                "the cluster has stopped, but nothing was deleted: a disk is mounted in {}; unmount it",
                path.display()
            );
        }
    }
    let mut remove = if state.is_rootless() { rootless::as_owner_of_all_ids("rm") } else { binaries::command("rm") };
    remove.args(["--recursive", "--force", "--one-file-system", "--"]).args(own).args(is_exclusive.then_some(root));
    let output = remove.output().with_context(|| format!("cannot run {}", remove.get_program().display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "failed to delete some files: {}", errors.lines().next().unwrap_or_default());
    remove_if_unused(root);
    Ok(())
}

/// Trireme's `.gitignore` ignores itself, unlike one to which it has only added.
fn remove_if_unused(root: &Path) {
    let gitignore = root.join(".gitignore");
    if fs::read_to_string(&gitignore).is_ok_and(|text| text.ends_with("\n/.gitignore\n")) {
        let _kept = fs::remove_file(gitignore);
    }
    let _has_other_files = fs::remove_dir(root);
}
