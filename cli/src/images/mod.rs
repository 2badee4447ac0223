//! Container images that reach nodes without a registry: the built-in ones, and those from `trireme image load`.

mod archive;
mod builtin;
pub(crate) mod command;
mod containerd;
mod docker;
mod loaded;
pub(crate) mod pool;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

pub(crate) use self::loaded::LoadedImages;

/// The archives in the directory that `--images` names: every `*.tar`.
///
/// # Errors
/// The directory is unreadable or has no archives.
pub(crate) fn archives(directory: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    let Some(directory) = directory else { return Ok(Vec::new()) };
    let no_archives = || format!("--images: no *.tar archives in {}", directory.display());
    let archives = tar_files(directory).with_context(no_archives)?;
    ensure!(!archives.is_empty(), no_archives());
    Ok(archives)
}

fn tar_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "tar"));
    files.sort();
    Ok(files)
}

/// Imports the built-in images and then `archives` into the containerd at `socket`.
pub(crate) fn import(socket: &Path, archives: &[PathBuf]) -> anyhow::Result<()> {
    for image in builtin::IMAGES {
        containerd::import(socket, image.archive()?.as_slice()).with_context(|| image.reference())?;
    }
    for path in archives {
        let name = || path.display().to_string();
        containerd::import(socket, File::open(path).with_context(name)?).with_context(name)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_archives_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        for path in [directory.path().to_owned(), directory.path().join("none")] {
            let error = format!("{:#}", archives(Some(&path)).unwrap_err());
            assert!(error.contains(&path.display().to_string()), "{error}");
        }
        fs::write(directory.path().join("echo.tar"), "").unwrap();
        assert_eq!(archives(Some(directory.path())).unwrap(), [directory.path().join("echo.tar")]);
    }
}
