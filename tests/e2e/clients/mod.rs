//! Unmodified third-party clients, each used as its users would. Their inputs are in `tests/clients`, and `cargo xtask
//! setup` installs them.

mod go;
mod greetings;
mod helm;
mod kube_rs;
mod python;

use std::path::{Path, PathBuf};

/// The directory with these tests' charts, manifests and sources.
fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients")
}
