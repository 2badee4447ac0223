//! Changes single fields of the specification, and spreads the changes over the machines of a control plane.
//!
//! Each machine has the whole specification in `cluster.json`, because it must start without the store. A change is applied
//! on the machine where it is made. Once that machine is healthy, its agent records the change in a Secret, and the other
//! agents apply it in turn. A machine that a change breaks returns to its previous specification and keeps its turn, so
//! the change reaches no further machine.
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

pub use self::{
    file::{absolute, read_file, stored},
    follow::{follow, progress},
    local::{Kept, keep_changes},
    rollout::Lag,
};
pub(crate) use self::{
    follow::forget_sharing,
    local::{begin_sharing, join_sharing, revision},
};
use crate::{Progress, converge};

/// The fields whose objects only a start applies.
const ADDONS: [&str; 4] = ["manifests", "ingress", "gatewayApiCrds", "registry"];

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
    let changes = fields::difference(&fields::of(&previous)?, &fields::of(&spec)?);
    if let Some(name) = changes.keys().find(|name| ADDONS.contains(&name.as_str())) {
        anyhow::bail!("{name} is an add-on, which only `trireme up` installs; use its option, or --config");
    }
    if changes.is_empty() {
        return progress.notice("Nothing has changed.");
    }
    let names = Vec::from_iter(changes.keys().map(String::as_str)).join(", ");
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
        local::record_overrides(state, &previous, &spec)?;
        converge::previous_options::save(state, &spec)?;
        state.write_spec(&spec)?;
        return progress.notice(&format!("Changed {names}, which takes effect at the next start.{others}"));
    }
    change(state, previous, spec, &lock, progress)?;
    progress.notice(&format!("Changed {names}.{others}"))
}

/// Applies a specification to a running machine, and returns to the previous one if the machine does not become ready.
fn change(state: &StateDir, previous: Spec, spec: Spec, lock: &Lock, progress: &Progress) -> anyhow::Result<()> {
    local::record_overrides(state, &previous, &spec)?;
    let Err(error) = converge::replan(state, spec.clone(), lock, progress).and_then(|startup| startup.apply()) else {
        return Ok(());
    };
    progress.line("Returning to the previous specification");
    let reverted = converge::replan(state, previous.clone(), lock, progress).and_then(|startup| startup.apply());
    local::record_overrides(state, &spec, &stored(state)?)?;
    Err(match reverted {
        Ok(()) => anyhow!("{error:#}\nThe change was reverted."),
        Err(second) => anyhow!("{error:#}\nThe previous specification fails too: {second:#}"),
    })
}
