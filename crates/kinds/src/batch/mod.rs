//! Group `batch`: one file per kind.

mod cron_job;
mod defaults;
mod indexes;
mod job;
mod schedule;
mod status;
mod update;
mod validate;
mod warnings;

pub(crate) use defaults::DEFAULTS;

use crate::definition::Definition;

/// The kinds of the group.
pub(crate) fn definitions() -> Vec<Definition> {
    vec![cron_job::definition(), job::definition()]
}
