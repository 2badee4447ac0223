//! Changes single fields of the specification, and spreads the changes over the machines of a control plane.
//!
//! Each machine has the whole specification in `cluster.json`, because it must start without the store. A change is applied
//! on the machine where it is made, and stored only once the machine is ready with it, so a crash reverts it. The agent then
//! records the change in a Secret, and the other agents apply it in turn. A machine that a change breaks returns to its
//! previous specification and keeps its turn, so the change reaches no further machine.
//!
//! | module | concern |
//! |---|---|
//! | `file`, `fields` | reads a specification, and edits it by the names of its fields |
//! | `local` | `changes.json`: what this machine has published and applied, and what `up` must keep |
//! | `rollout` | the Secret's content, and what a machine does next, without I/O |
//! | `follow` | carries that out |

mod fields;
mod file;
mod follow;
mod local;
mod rollout;

use std::{collections::BTreeMap, path::Path};

use anyhow::{anyhow, ensure};
use trireme_cluster::Spec;
use trireme_machine::state::{
    StateDir,
    lock::{self, Lock},
};

use self::local::Changes;
pub use self::{
    file::{absolute, read_file, stored},
    follow::{Round, follow, progress, watch},
    local::{RetainedChanges, keep_changes},
    rollout::Lag,
};
pub(crate) use self::{
    follow::{catch_up, forget_sharing},
    local::{begin_sharing, join_sharing, record_planned, revision, store},
};
use crate::{Progress, converge};

/// The fields whose objects only a start applies.
const ADDONS: [&str; 5] = ["dockerLogin", "manifests", "ingress", "gatewayApiCrds", "registry"];

/// Sets and unsets fields, and restarts the services that they affect, unless the machine is stopped. Relative paths start
/// from `directory`.
pub fn configure(
    state: &StateDir,
    set: &BTreeMap<String, String>,
    unset: &[String],
    directory: &Path,
    progress: &Progress,
) -> anyhow::Result<()> {
    let lock = lock::acquire(state.root())?;
    let previous = stored(state)?;
    let requested = fields::parse_changes(&previous, set, unset)?;
    let spec = file::complete(fields::apply(&previous, &requested)?, directory, Some(state))?;
    if state.is_rootless() {
        converge::check_rootless(&spec)?;
    }
    let changes = fields::difference(&fields::of(&previous)?, &fields::of(&spec)?);
    if let Some(name) = changes.keys().find(|name| ADDONS.contains(&name.as_str())) {
        anyhow::bail!("{name} is an add-on, which only `trireme up` installs; use its option, or --config");
    }
    if changes.is_empty() {
        return progress.result("Nothing has changed.");
    }
    let names = fields::names(&changes);
    let is_shared = changes.keys().any(|name| fields::is_shared(name));
    let has_others = is_shared && state.processes().known_servers().len() > 1;
    let others = match has_others {
        true => " The other machines follow one at a time, and `trireme status` names those that are behind.",
        false => "",
    };
    if state.processes().running()?.is_empty() {
        ensure!(
            spec.nodes == previous.nodes && spec.store_members == previous.store_members,
            "start the cluster first"
        );
        converge::validate(state, &spec)?;
        local::store_change(state, &previous, &spec)?;
        return progress.result(&format!("Changed {names}, which takes effect at the next start.{others}"));
    }
    change(state, &previous, &spec, &lock, progress)?;
    progress.result(&format!("Changed {names}.{others}"))
}

/// Applies a specification to a running machine, and returns to the previous one if the machine does not become ready.
fn change(state: &StateDir, previous: &Spec, spec: &Spec, lock: &Lock, progress: &Progress) -> anyhow::Result<()> {
    Changes::update(state, |changes| changes.is_on_trial = true)?;
    let applied = converge::replan(state, spec.clone(), lock, progress).and_then(|startup| startup.apply());
    let Err(error) = applied.and_then(|()| local::store_change(state, previous, spec)) else { return Ok(()) };
    progress.line("Returning to the previous specification");
    Err(match revert(state, lock, progress) {
        Ok(()) => anyhow!("{error:#}\nThe change was reverted."),
        Err(second) => anyhow!("{error:#}\nThe previous specification fails too: {second:#}"),
    })
}

/// Returns the processes to the stored specification.
fn revert(state: &StateDir, lock: &Lock, progress: &Progress) -> anyhow::Result<()> {
    converge::replan(state, stored(state)?, lock, progress)?.apply()?;
    Changes::update(state, |changes| changes.is_on_trial = false)
}

/// Reverts a change that the previous agent was applying when it died, unless a start has replaced its plan since.
pub fn revert_interrupted(state: &StateDir, progress: &Progress) -> anyhow::Result<()> {
    let is_on_trial = || Changes::read(state).map(|changes| changes.is_on_trial);
    if !is_on_trial()? {
        return Ok(());
    }
    let lock = lock::acquire(state.root())?;
    if !is_on_trial()? {
        return Ok(());
    }
    progress.warn("a change to the specification was interrupted; reverting it");
    revert(state, &lock, progress)
}
