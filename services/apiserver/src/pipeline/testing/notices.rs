//! Describes how tests affect this cluster, so that nobody mistakes their effects for real faults.

use jiff::SignedDuration;
use trireme_machinery::{duration, meta, time, tree};
use trireme_testing::fault::Action;

use crate::pipeline::Engine;
use crate::types::testing;

/// How long a reset is mentioned.
const RESET_NOTICE_AGE: SignedDuration = SignedDuration::from_hours(1);

impl Engine {
    pub(super) fn notices(&self) -> Vec<String> {
        let mut notices = Vec::new();
        if let Some(fork) = &self.testing.fork {
            let state = match fork.frozen_at {
                Some(at) => format!("It is frozen at {}", time::format(at)),
                None => "Its nodes are simulated".to_owned(),
            };
            notices.push(format!("This is a fork of {}. {state}, and no container runs.", fork.source));
            notices.extend(fork.skipped.iter().map(|skipped| format!("The fork lacks {skipped}.")));
        }
        for fault in self.faults().iter().filter(|fault| fault.spec.action != Action::Record) {
            let spec = &fault.spec;
            let resources = if spec.resources.is_empty() { "requests".to_owned() } else { spec.resources.join(", ") };
            notices.push(format!(
                "The Fault {} injects {:?} into the {resources} of {}, {} times so far.",
                fault.stored.name, spec.action, spec.user, fault.status.injected
            ));
        }
        let offset = testing::clock(&self.reader).offset().as_nanos();
        if offset > 0 {
            notices.push(format!(
                "A test has advanced the clock by {}.",
                duration::format(offset.try_into().unwrap_or(i64::MAX))
            ));
        }
        let reset = self.last(self.testing.resets.as_ref()).map(|reset| reset.value()).unwrap_or_default();
        let started = meta::creation_timestamp(&reset);
        if let Some(at) = started.filter(|at| testing::now(&self.reader).duration_since(*at) < RESET_NOTICE_AGE) {
            let [checkpoint, user, phase] =
                [["spec", "checkpoint"], ["status", "user"], ["status", "phase"]].map(|path| tree::text(&reset, &path));
            let undo = super::undo::name(&reset).filter(|_| phase == "Complete");
            let undo = undo.map(|name| format!(" The checkpoint {name} undoes that.")).unwrap_or_default();
            notices.push(format!(
                "{user} reset the cluster to the checkpoint {checkpoint} at {} ({phase}).{undo}",
                time::format(at)
            ));
        }
        notices
    }
}
