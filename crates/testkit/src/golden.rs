//! Locates upstream's protobuf fixtures and API documents, which are not in this repository.

use std::path::PathBuf;

/// The directory named by `$TRIREME_GOLDEN`, if that is set.
///
/// A test that needs it must be marked `#[ignore = "needs TRIREME_GOLDEN"]` and fail on `None`, so that it never passes
/// without checking anything. The `upstream` suite of `cargo xtask test` runs those tests.
///
/// # Panics
/// If the variable does not name a directory.
#[must_use]
pub fn golden() -> Option<PathBuf> {
    let directory = PathBuf::from(std::env::var_os("TRIREME_GOLDEN")?);
    assert!(directory.is_dir(), "TRIREME_GOLDEN: {} is not a directory", directory.display());
    Some(directory)
}
