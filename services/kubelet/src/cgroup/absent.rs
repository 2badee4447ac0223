//! No cgroups, for a node in a user namespace to which none was delegated. Its runtime must not create any either.

use super::{Hierarchy, Limits};
use crate::error::{Error, Result};
use std::io::ErrorKind;
use std::path::Path;

pub(super) struct Absent;

/// Whether the failure to create a cgroup means that this kubelet has none, rather than that it is misconfigured.
pub(super) fn explains(error: &Error) -> bool {
    let is_denied = |kind| matches!(kind, ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem);
    matches!(error, Error::Io { source, .. } if is_denied(source.kind()))
        && super::files::is_in_user_namespace() == Some(true)
}

impl Hierarchy for Absent {
    fn create(&self, _: &Path) -> Result<()> {
        Ok(())
    }

    fn apply(&self, _: &Path, _: &Limits) -> Result<()> {
        Ok(())
    }

    fn kill(&self, _: &Path) {}

    fn remove(&self, _: &Path) -> Result<()> {
        Ok(())
    }

    fn exists(&self, _: &Path) -> bool {
        false
    }

    fn children(&self, _: &Path) -> Vec<String> {
        Vec::new()
    }
}
