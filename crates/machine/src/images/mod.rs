//! Container images that reach nodes without a registry: the built-in ones, and those from `trireme image load`.

mod archive;
pub mod builtin;
mod catalog;
mod containerd;
pub mod listing;
mod loaded;
pub mod local;
pub mod pool;
pub mod removal;
mod repair;
mod snapshots;
pub(crate) mod supplied;

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use self::archive::Contents;

pub use self::{catalog::Catalog, loaded::LoadedImages};
/// The file names of compressed archives. Only gzip is supported, and the others are reported.
const COMPRESSED: [&str; 5] = [".tar.gz", ".tgz", ".tar.zst", ".tar.xz", ".tar.bz2"];

/// The archives in the directory that `--images` names. A compressed file that is not usable is skipped with a warning,
/// since the directory may hold other tarballs.
///
/// # Errors
/// The directory is unreadable or has no archives.
pub fn archives(directory: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    let Some(directory) = directory else { return Ok(Vec::new()) };
    let no_archives = || format!("--images: no *.tar or *.tar.gz archives in {}", directory.display());
    let mut archives = files_ending_in(directory, &COMPRESSED).with_context(no_archives)?;
    archives.retain(|path| inspect_or_warn(path).is_some());
    archives.extend(files_ending_in(directory, &[".tar"]).with_context(no_archives)?);
    ensure!(!archives.is_empty(), no_archives());
    Ok(archives)
}

/// Like [`archives`], by default those in `images` beside the binary's directory: `target/images` in a checkout.
pub fn archives_or_default(directory: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    match directory {
        Some(_) => archives(directory),
        None => Ok(std::env::current_exe().map(|binary| default_archives(&binary)).unwrap_or_default()),
    }
}

/// The user did not name this directory, so it never causes a failure, must belong to the binary's owner, and does not
/// replace the built-in images with those of an earlier build.
fn default_archives(binary: &Path) -> Vec<PathBuf> {
    let owner = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.uid());
    let directory = binary.ancestors().nth(2).map(|parent| parent.join("images"));
    let Some(directory) = directory.filter(|directory| owner(directory) == owner(binary)) else { return Vec::new() };
    let is_builtin = |name: &String| builtin::IMAGES.iter().any(|image| image.reference() == *name);
    let mut archives = files_ending_in(&directory, &[".tar"]).unwrap_or_default();
    archives.retain(|path| inspect_or_warn(path).is_some_and(|contents| !contents.references().iter().any(is_builtin)));
    archives
}

fn inspect_or_warn(path: &Path) -> Option<Contents> {
    let contents = Contents::of_file(path).and_then(|contents| contents.check_platform().map(|()| contents));
    let warn = |error| crate::notices::warn(format_args!("skipping {}: {error:#}", path.display()));
    contents.map_err(warn).ok()
}

fn files_ending_in(directory: &Path, suffixes: &[&str]) -> std::io::Result<Vec<PathBuf>> {
    let mut files = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|path| suffixes.iter().any(|suffix| path.as_os_str().as_encoded_bytes().ends_with(suffix.as_bytes())));
    files.sort();
    Ok(files)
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

    fn app() -> Vec<u8> {
        archive::archive(&[("manifest.json", serde_json::json!([{"RepoTags": ["app:1"]}]))])
    }

    #[test]
    fn gzipped_image_archives_are_included() {
        let directory = tempfile::tempdir().unwrap();
        let [image, other] = ["app.tar.gz", "sources.tgz"].map(|name| directory.path().join(name));
        let mut gzipped = flate2::read::GzEncoder::new(std::io::Cursor::new(app()), flate2::Compression::fast());
        std::io::copy(&mut gzipped, &mut fs::File::create(&image).unwrap()).unwrap();
        fs::write(other, "no image").unwrap();
        assert_eq!(archives(Some(directory.path())).unwrap(), [image]);
    }

    #[test]
    fn the_default_directory_is_optional_and_does_not_replace_built_in_images() {
        let target = tempfile::tempdir().unwrap();
        let (binary, images) = (target.path().join("release/trireme"), target.path().join("images"));
        fs::create_dir(target.path().join("release")).unwrap();
        fs::write(&binary, "").unwrap();
        assert!(default_archives(&binary).is_empty());
        fs::create_dir(&images).unwrap();
        for (name, bytes) in [("app.tar", app()), ("bad.tar", vec![]), ("p.tar", builtin::IMAGES[0].archive().unwrap())]
        {
            fs::write(images.join(name), bytes).unwrap();
        }
        assert_eq!(default_archives(&binary), [images.join("app.tar")]);
    }
}
