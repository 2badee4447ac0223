//! `changes.json`: how a machine's specification relates to its last `up`, and to the cluster's changes.

use std::{fs, path::PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use trireme_cluster::{Spec, rename_stored_flags};
use trireme_machine::state::{self, StateDir};

use super::{
    fields::{self, Fields},
    rollout::Position,
};
use crate::converge::previous_options;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    /// For each field that has changed since the last `up`, the value that `up` gave it.
    overridden: Fields,
    /// Only on a control plane of several machines.
    pub(super) position: Option<Position>,
    /// Whether the processes may be running a change that `cluster.json` does not have yet.
    pub(super) is_on_trial: bool,
}

impl Changes {
    pub(super) fn read(state: &StateDir) -> anyhow::Result<Self> {
        let file = file(state);
        let Some(text) = state::if_exists(&file, fs::read_to_string)? else { return Ok(Self::default()) };
        serde_json::from_str(&rename_stored_flags(&text)).with_context(|| file.display().to_string())
    }

    /// Writes the file only if `edit` changes it. Its values may be secrets.
    pub(super) fn update(state: &StateDir, edit: impl FnOnce(&mut Self)) -> anyhow::Result<()> {
        let mut changes = Self::read(state)?;
        edit(&mut changes);
        if changes == Self::read(state)? {
            Ok(())
        } else {
            state::write_private(&file(state), &serde_json::to_vec(&changes)?)
        }
    }
}

fn file(state: &StateDir) -> PathBuf {
    state.root().join("changes.json")
}

/// From now on, changes to the stored specification are published. Does nothing if they already are.
pub(crate) fn begin_sharing(state: &StateDir) -> anyhow::Result<()> {
    if Changes::read(state)?.position.is_some() { Ok(()) } else { join_sharing(state, 0) }
}

/// Records that the stored specification has the cluster's changes up to `revision`.
pub(crate) fn join_sharing(state: &StateDir, revision: u64) -> anyhow::Result<()> {
    let position = Position::new(revision, fields::of(&state.spec()?.unwrap_or_default())?);
    Changes::update(state, |changes| changes.position = Some(position))
}

/// The last of the cluster's changes that this machine has.
pub(crate) fn revision(state: &StateDir) -> anyhow::Result<u64> {
    Ok(Changes::read(state)?.position.map_or(0, |position| position.revision))
}

/// Records that the agent has a plan of this specification, which may therefore be published.
pub(crate) fn record_planned(state: &StateDir, spec: &Spec) -> anyhow::Result<()> {
    let planned = fields::of(spec)?;
    Changes::update(state, |changes| changes.position.iter_mut().for_each(|it| it.set_planned(planned.clone())))
}

/// Stores the specification of the whole machine, which replaces any that was on trial.
pub(crate) fn store(state: &StateDir, spec: &Spec) -> anyhow::Result<()> {
    previous_options::save(state, spec)?;
    state.write_spec(spec)?;
    Changes::update(state, |changes| changes.is_on_trial = false)
}

/// Stores a change that `up` did not make.
pub(super) fn store_change(state: &StateDir, previous: &Spec, spec: &Spec) -> anyhow::Result<()> {
    let current = fields::of(spec)?;
    let replaced = fields::difference(&current, &fields::of(previous)?);
    Changes::update(state, |Changes { overridden, .. }| {
        for (name, value) in replaced {
            overridden.entry(name).or_insert(value);
        }
        overridden.retain(|name, original| fields::value(&current, name) != original);
    })?;
    store(state, spec)
}

/// The changes that an `up` leaves in place.
pub struct RetainedChanges(Fields);

/// Adds the changes that were made since the last `up` to the specification of a new one, as `kubectl apply` would: a field
/// stays changed unless `up` specifies another value than last time. Otherwise each restart of a service that runs `up`
/// would revert them on every machine.
pub fn keep_changes(existing: Option<&StateDir>, spec: Spec) -> anyhow::Result<(Spec, RetainedChanges)> {
    let Some(state) = existing else { return Ok((spec, RetainedChanges(Fields::new()))) };
    let specified = fields::of(&spec)?;
    let stored = fields::of(&state.spec()?.unwrap_or_default())?;
    let mut kept = Changes::read(state)?.overridden;
    kept.retain(|name, original| {
        fields::value(&specified, name) == original && fields::value(&stored, name) != original
    });
    if kept.is_empty() {
        return Ok((spec, RetainedChanges(kept)));
    }
    let values = kept.keys().map(|name| (name.clone(), fields::value(&stored, name).clone())).collect();
    Ok((super::file::complete(fields::apply(&spec, &values)?, "/".as_ref(), existing)?, RetainedChanges(kept)))
}

impl RetainedChanges {
    /// Tells the user which fields differ from the options.
    pub fn note(&self) -> Option<String> {
        let names = fields::names(&self.0);
        (!names.is_empty()).then(|| {
            format!(
                "note: keeping the changes to {names} that were made since the last `up`; `trireme config` changes them"
            )
        })
    }

    /// Forgets the other changes, once the specification is stored.
    pub fn save(self, state: &StateDir) -> anyhow::Result<()> {
        Changes::update(state, |changes| changes.overridden = self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::spec;

    #[test]
    fn up_keeps_a_change_until_it_specifies_another_value() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let up = |fields: &str| {
            let (spec, kept) = keep_changes(Some(&state), spec(fields)).unwrap();
            state.write_spec(&spec).unwrap();
            kept.save(&state).unwrap();
            spec
        };
        let changed = spec("controllers: 3, console: false, set: [dns.v=2]");
        store_change(&state, &up("controllers: 2"), &changed).unwrap();

        assert_eq!(up("controllers: 2"), changed);
        assert_eq!(
            up("controllers: 4, recorder: false"),
            spec("controllers: 4, recorder: false, console: false, set: [dns.v=2]")
        );
        assert_eq!(up("controllers: 2, console: false"), spec("controllers: 2, console: false, set: [dns.v=2]"));
        assert_eq!(up(""), spec("set: [dns.v=2]"), "an option that is omitted returns to its default");
    }

    #[test]
    fn up_keeps_a_change_that_was_stored_under_a_flags_earlier_name() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let changed = spec("set: [scheduler.lease-duration=30s]");
        let released = serde_json::to_string(&changed).unwrap().replace("lease-duration", "claim-duration");
        fs::write(state.spec_file(), released).unwrap();
        fs::write(file(&state), r#"{"overridden": {"set.scheduler.claim-duration": null}}"#).unwrap();

        assert_eq!(keep_changes(Some(&state), spec("")).unwrap().0, changed);
    }
}
