//! `trireme delete`: stops a cluster, and deletes its files and its entries in the user's kubeconfig.

use std::{
    env, fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, bail, ensure};
use trireme_machine::{
    binaries, multicall,
    removal::{self, Kept, Reason, Record, Survey},
    state::{STATE_DIR, StateDir, foreign, lock},
    teardown,
};

use crate::{
    rootless,
    ui::{
        kubeconfig::{
            kubectl_files, merge,
            shared::{self, Remainder},
        },
        names,
        state_dir::{self, StateDirArg},
        terminal,
    },
};

/// A longer list of paths ends with the number of the others.
const MAX_LISTED: usize = 20;

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// For `delete` itself: remove the files of a stopped cluster without root, as the owner of its subordinate IDs.
    #[arg(long, hide = true, requires = "yes")]
    in_user_namespace: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.explicit()?;
    let name = names::of(directory);
    let absent = || match &name {
        Some(name) => format!("there is no cluster named {name}; `trireme list` shows yours"),
        None => format!("there is no cluster in {}", directory.display()),
    };
    let state = StateDir::existing(directory).with_context(absent)?;
    if options.in_user_namespace {
        ensure!(state.is_rootless() && !rootless::is_running(&state)?, "this is no stopped cluster without root");
        return removal::remove(&Record::cluster(&state)).map(drop);
    }

    // Trireme has created such a directory for this cluster, although its first start may have failed.
    let is_linked = state_dir::link_parents().iter().any(|parent| state.root().parent() == Some(parent));
    let is_managed = is_linked || names::of(state.root()).is_some();
    let is_cluster = foreign::is_state_dir(state.root());
    ensure!(is_cluster || is_managed, absent());
    rootless::check_user(&state)?;
    let has_joined = state.is_joined_node() || state.cluster().ok().flatten().is_some_and(|it| it.joined().is_some());
    ensure!(!has_joined, "this machine has joined another's cluster; take it out with `trireme leave`");

    let mut survey = Survey::of(&Record::cluster(&state))?;
    let was_deleted = !is_cluster && survey.is_empty() && !survey.kept.is_empty();
    ensure!(!was_deleted, absent());
    survey.kept.retain(|kept| !is_unmounted_by_down(&state, kept));
    check_mounts(&survey, "nothing was deleted")?;

    let title = terminal::sanitize(&name.unwrap_or_else(|| format!("in {}", state.root().display())));
    eprintln!("{}", prompt(&state, &title, &survey));
    if !options.yes {
        confirm()?;
    }

    stop(&state)?;
    let _lock = lock::acquire(state.root())?;
    ensure!(!rootless::is_running(&state)?, "the cluster was started again meanwhile");
    let kept = remove_files(&state)?;

    // A user without a home directory has no kubeconfig.
    if let Ok(files) = kubectl_files()
        && let Err(error) = merge::remove(state.root(), &files)
    {
        eprintln!("warning: failed to remove its context: {}", terminal::sanitize(&format!("{error:#}")));
    }
    if kept.is_empty() {
        remove_directory(&state, directory, is_linked)?;
        return terminal::line(format_args!("Deleted the cluster {title}."));
    }

    terminal::line(format_args!("Deleted the cluster {title}. Its directory stays, with:{}", listed(&kept)))?;
    if let Some(conflict) = foreign::conflict(state.root())? {
        eprintln!("note: a new cluster needs the name {conflict:?}, so move that aside before you create one there");
    }
    Ok(())
}

fn is_unmounted_by_down(state: &StateDir, kept: &Kept) -> bool {
    let mut directories = (0..=u8::MAX).flat_map(|n| teardown::own_mounts(&state.node_dir(n)));
    matches!(kept.reason, Reason::Mount | Reason::MountInOwnFiles)
        && kept.path.parent().is_some_and(|parent| directories.any(|directory| parent.starts_with(directory)))
}

/// A mount is never emptied. The cluster's data on it would outlive the keys that decrypt it.
fn check_mounts(survey: &Survey, outcome: &str) -> anyhow::Result<()> {
    if let Some(mount) = survey.kept.iter().find(|kept| kept.reason == Reason::MountInOwnFiles) {
        bail!("{outcome}: a disk is mounted at {}, among the cluster's own files; unmount it", mount.path.display());
    }
    Ok(())
}

/// Says what will be lost, and what will not.
fn prompt(state: &StateDir, title: &str, survey: &Survey) -> String {
    let mut lines =
        vec![format!("This deletes the cluster {title} for good, with its objects, keys, history and images.")];
    if !survey.volumes.is_empty() {
        let paths = Vec::from_iter(survey.volumes.iter().map(|path| path.display()));
        lines.push(format!("It deletes the data of {}:{}", count(paths.len(), "volume"), listed(&paths)));
    }
    if !survey.backups.is_empty() {
        let paths = Vec::from_iter(survey.backups.iter().map(|path| path.display()));
        lines.push(format!("It deletes {}:{}", count(paths.len(), "scheduled backup"), listed(&paths)));
    }

    // A kubeconfig that cannot be read is reported when its entries cannot be removed.
    for context in kubectl_files().and_then(|files| merge::contexts(state.root(), &files)).unwrap_or_default() {
        lines.push(format!("It removes the context {} from your kubeconfig.", terminal::sanitize(&context)));
    }
    if state.join_address_file().exists() {
        lines.push("Other machines may have joined it.".to_owned());
    }

    let kept = what_stays(state, survey);
    if !kept.is_empty() {
        lines.push(format!("It keeps:{}", listed(&kept)));
    }
    lines.join("\n")
}

fn what_stays(state: &StateDir, survey: &Survey) -> Vec<String> {
    let mut stays = Vec::new();
    if state.root().join("postgres/url").exists() {
        stays.push("the history and the load balancers' addresses in its PostgreSQL database".to_owned());
    }
    if let Some(directory) = state.spec().ok().flatten().as_ref().and_then(|spec| spec.setting("store", "data-dir")) {
        stays.push(format!("the store's data in {directory}, but not the key that decrypts its Secrets"));
    }

    for kept in survey.kept.iter().filter(|kept| !kept.path.ends_with(".gitignore")) {
        if !is_editable_kubeconfig(state, kept) {
            stays.push(kept.to_string());
            continue;
        }
        match shared::remainder(state) {
            Remainder::Nothing => {}
            Remainder::Entries(entries) if !entries.is_empty() => {
                stays.push(format!("{kept}, with the {}", entries.join(", the ")));
            }
            Remainder::Entries(_) | Remainder::Unknown => stays.push(kept.to_string()),
        }
    }
    stays
}

fn is_editable_kubeconfig(state: &StateDir, kept: &Kept) -> bool {
    kept.path == state.kubeconfig() && kept.reason == Reason::Foreign
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// An indented line for each item.
fn listed(items: &[impl ToString]) -> String {
    let mut text = String::new();
    for item in items.iter().take(MAX_LISTED) {
        text += &format!("\n  {}", terminal::sanitize(&item.to_string()));
    }
    if items.len() > MAX_LISTED {
        text += &format!("\n  and {} more", items.len() - MAX_LISTED);
    }
    text
}

fn confirm() -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was deleted; standard input is no terminal, so confirm with --yes");
    eprint!("Delete it? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was deleted");
    Ok(())
}

fn stop(state: &StateDir) -> anyhow::Result<()> {
    let mut down = binaries::command(multicall::current_binary()?);
    let output = down.args(["down", "--state-dir"]).arg(state.root()).stdout(Stdio::null()).output()?;
    ensure!(output.status.success(), "failed to stop the cluster: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Returns what is left in the directory.
fn remove_files(state: &StateDir) -> anyhow::Result<Vec<Kept>> {
    let survey = Survey::of(&Record::cluster(state))?;
    check_mounts(&survey, "the cluster has stopped, but nothing was deleted")?;

    // First, because the cluster's token identifies its user.
    if survey.kept.iter().any(|kept| is_editable_kubeconfig(state, kept)) {
        shared::remove_own_entries(state)?;
    }
    if !state.is_rootless() {
        return removal::remove(&Record::cluster(state));
    }

    let mut remove = rootless::as_owner_of_all_ids(multicall::current_binary()?);
    remove.args(["delete", "--yes", "--in-user-namespace", "--state-dir"]).arg(state.root());
    let output = remove.output().with_context(|| format!("cannot run {}", remove.get_program().display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "failed to delete some files: {}", errors.lines().next().unwrap_or_default());
    Ok(Survey::of(&Record::cluster(state))?.kept)
}

/// Removes the empty state directory, which the user has named as `argument`. `is_linked` is whether Trireme has created
/// it as the target of a link.
fn remove_directory(state: &StateDir, argument: &Path, is_linked: bool) -> anyhow::Result<()> {
    // With a slash at its end, a path is its link's target.
    let argument = PathBuf::from_iter(argument.components());
    let is_link = argument.is_symlink();
    let is_users_link = is_link && !is_linked && names::of(state.root()).is_none();
    if is_users_link || env::current_dir().is_ok_and(|current| current == state.root()) {
        return Ok(());
    }

    // It may be a mount point, or be in a directory that this user cannot change.
    if fs::remove_dir(state.root()).is_ok() && is_link {
        fs::remove_file(&argument).with_context(|| argument.display().to_string())?;
    }
    Ok(())
}
