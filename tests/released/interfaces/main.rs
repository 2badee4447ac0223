//! Compares the interfaces with the lists that the last release has recorded.
//!
//! Each module also plants breaks in its input, to show that they are found.

mod compose;
mod files;
mod flags;
mod json;
mod metrics;
mod protos;

use std::path::{Path, PathBuf};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The breaks that the change from one list to the other causes.
fn breaks(before: &[String], after: &[String]) -> Vec<String> {
    trireme_testkit::released::breaks(&before.join("\n"), after).iter().map(ToString::to_string).collect()
}
