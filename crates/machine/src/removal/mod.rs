//! Removes directory trees. No other code of the commands and the agent may: `clippy.toml` forbids it.
//!
//! A caller passes a [`Record`] of what Trireme has created, never a path. Whatever the record does not list is kept and
//! reported, and so is every mount. Links are not followed.
//!
//! | module | concern |
//! |---|---|
//! | `record` | the records, and the evidence that each needs |
//! | `layout` | the names of the files in a state directory |
//! | `survey` | compares a record with the disk, and changes nothing |
//! | `unlink` | removes what a survey has found, through file descriptors |
//! | `scratch` | temporary directories |

mod layout;
mod record;
mod scratch;
mod survey;
#[cfg(test)]
mod tests;
mod unlink;

pub use self::{
    record::{Record, TEST_SERVER_LOCK},
    scratch::Scratch,
    survey::{Kept, Reason, Survey},
};

/// Removes what the record lists, and returns what was kept.
///
/// # Errors
/// It stops at the first entry that cannot be removed. The files that identify a cluster are last, so it can be repeated.
pub fn remove(record: &Record) -> anyhow::Result<Vec<Kept>> {
    let survey = Survey::of(record)?;
    let mounts = unlink::run(&survey)?;

    // The survey has listed the mounts already, except for those that have appeared since.
    let mut kept = survey.kept;
    for path in mounts {
        if !kept.iter().any(|known| known.path == path) {
            kept.push(Kept { path, reason: Reason::MountInOwnFiles });
        }
    }
    Ok(kept)
}

/// Like [`remove`], for a caller that has no report of its own. It warns of what was kept.
pub fn remove_or_warn(record: &Record) -> anyhow::Result<()> {
    for kept in remove(record)? {
        crate::notices::warn(format_args!("kept {kept}"));
    }
    Ok(())
}
