//! What a process can tell about the namespaces in which an ordinary user's cluster runs. They have a `/run` of their own.

use std::{fs, io, path::Path};

/// It exists only in those namespaces. Programs in it come first in the services' PATH.
pub const DIRECTORY: &str = "/run/trireme/rootless";
/// A link to the directory in which a process outside keeps the facts about the real host's network current.
pub const HOST_DIRECTORY: &str = "/run/trireme/rootless/host";
const WARNING_FILE: &str = "/run/trireme/rootless/warning";

/// Whether this process is in such namespaces.
pub fn is_inside() -> bool {
    Path::new(DIRECTORY).exists()
}

/// Marks new namespaces. `limits_warning` explains why they have no cgroup, if they have none.
pub fn mark(limits_warning: Option<&str>) -> io::Result<()> {
    fs::create_dir_all(DIRECTORY)?;
    limits_warning.map_or(Ok(()), |warning| fs::write(WARNING_FILE, warning))
}

/// The warning of [`mark`].
pub fn limits_warning() -> Option<String> {
    fs::read_to_string(WARNING_FILE).ok()
}
