//! Locates the files that `cargo xtask setup` installs outside the checkout.

use std::path::PathBuf;

/// The path of a file under `$TRIREME_CACHE`, or else `~/.cache/trireme`. It may not exist.
#[must_use]
pub fn installed(file: &str) -> PathBuf {
    let cache = std::env::var_os("TRIREME_CACHE").map_or_else(
        || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cache/trireme"),
        PathBuf::from,
    );
    cache.join(file)
}
