//! The paths that xtask uses.

use std::{fs, io, path::PathBuf};

/// The root of the checkout.
pub(crate) fn root() -> PathBuf {
    // Prefer the run-time value: checkouts may share a target directory, so this binary may have been built in another
    // one.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    PathBuf::from(manifest).parent().map_or_else(PathBuf::new, PathBuf::from)
}

/// The project's files and links, relative to [`root`] and sorted. It works without Git, as in a source archive.
pub(crate) fn source_files() -> io::Result<Vec<PathBuf>> {
    const GENERATED: [&str; 6] = [".trireme", "target", "node_modules", "__pycache__", "backups", "trireme-dump"];
    const HIDDEN_SOURCES: [&str; 4] = [".cargo", ".ci", ".config", ".github"];
    let mut files = Vec::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root().join(&directory))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if GENERATED.contains(&name.as_str()) {
                continue;
            }
            if !entry.file_type()?.is_dir() {
                files.push(directory.join(name));
            } else if !name.starts_with('.') || HIDDEN_SOURCES.contains(&name.as_str()) {
                directories.push(directory.join(name));
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Cargo's target directory: `$CARGO_TARGET_DIR`, or else `target`.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// The project's cache outside the checkout: `$TRIREME_CACHE`, or else `~/.cache/trireme`.
pub(crate) fn cache() -> PathBuf {
    std::env::var_os("TRIREME_CACHE").map_or_else(
        || std::env::var_os("HOME").map_or_else(std::env::temp_dir, PathBuf::from).join(".cache/trireme"),
        PathBuf::from,
    )
}

/// The Python environment with `tests/requirements.txt`.
pub(crate) fn venv() -> PathBuf {
    cache().join("venv")
}

/// The directory of links to the tools that [`crate::tools::Tool::ensure`] selected.
pub(crate) fn tools() -> PathBuf {
    cache().join("bin")
}

/// The link to one of those tools.
pub(crate) fn tool(name: &str) -> PathBuf {
    tools().join(name)
}

/// Upstream's protobuf fixtures and API documents: `$TRIREME_GOLDEN`, relative to the checkout.
pub(crate) fn upstream_files() -> Option<PathBuf> {
    std::env::var_os("TRIREME_GOLDEN").filter(|path| !path.is_empty()).map(|path| root().join(path))
}
