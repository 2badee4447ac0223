//! Every image archive of a cluster, in the order in which it was supplied. Where several have an image of the same
//! name, every node ends up with the latest: built-in images are the oldest, a loaded archive dates from its load, and an
//! archive of `--images` from the first start that saw its content.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::{LoadedImages, archive::Contents, builtin, containerd, loaded, repair, supplied::Record};
use crate::{
    process::pid,
    state::{self, lock},
};

/// When each archive of `--images` was first seen, by the digest of its content.
const FIRST_SEEN_FILE: &str = "first-seen.json";

enum Source {
    Builtin(&'static builtin::Image),
    Directory(PathBuf),
    Loaded(PathBuf),
}

struct Entry {
    source: Source,
    /// Empty if the archive could not be read.
    references: BTreeSet<String>,
}

/// The archives, oldest first.
pub struct Catalog(Vec<Entry>);

impl Catalog {
    /// The built-in images, the `loaded` ones, and the `archives` of `--images`.
    pub fn open(loaded: &LoadedImages, archives: &[PathBuf]) -> anyhow::Result<Self> {
        let _lock = lock::acquire(loaded.directory())?;
        let references =
            |path: &Path| Contents::of_file(path).map(|contents| contents.references()).unwrap_or_default();
        let mut entries = Vec::new();
        for image in builtin::IMAGES {
            entries.push((
                Timestamp::MIN,
                Entry { source: Source::Builtin(image), references: [image.reference()].into() },
            ));
        }
        for (path, time) in archives.iter().zip(first_seen(&loaded.directory().join(FIRST_SEEN_FILE), archives)?) {
            entries.push((time, Entry { references: references(path), source: Source::Directory(path.clone()) }));
        }
        for path in loaded.archives()? {
            entries.push((
                loaded::load_time(&path),
                Entry { references: references(&path), source: Source::Loaded(path) },
            ));
        }
        entries.sort_by_key(|(time, _)| *time);
        Ok(Self(entries.into_iter().map(|(_, entry)| entry).collect()))
    }

    /// Repairs what a power cut has damaged in a node's containerd, and imports the archives into it. A loaded archive
    /// that fails is left for [`LoadedImages::sync`] to retry and report.
    pub fn import(&self, node_dir: &Path, socket: &Path) -> anyhow::Result<()> {
        if let Err(error) = repair::once_per_boot(node_dir, socket, &pid::boot_id()) {
            crate::notices::warn(format_args!(
                "failed to check the node's images; the next start tries again: {error:#}"
            ));
        }
        let plan = self.plan(|path| loaded::is_imported(node_dir, path));
        let mut record = Record::default();
        for (Entry { source, references }, is_needed) in self.0.iter().zip(plan) {
            record.images.extend(references.iter().cloned());
            if let Source::Directory(path) = source {
                record.archives.push(std::path::absolute(path)?);
            }
            match source {
                Source::Builtin(image) if is_needed => {
                    containerd::import(socket, image.archive()?.as_slice()).with_context(|| image.reference())?;
                }
                Source::Directory(path) if is_needed => {
                    containerd::import_file(socket, path).with_context(|| path.display().to_string())?;
                }
                Source::Loaded(path) => {
                    loaded::set_imported(node_dir, path, !is_needed || containerd::import_file(socket, path).is_ok())?;
                }
                Source::Builtin(_) | Source::Directory(_) => {}
            }
        }
        record.write(node_dir, socket);
        Ok(())
    }

    /// Whether to import each archive. One whose images all have later versions is skipped, so that Pods never see
    /// them. A loaded one is imported again only if an older archive has just replaced one of its images.
    fn plan(&self, is_imported: impl Fn(&Path) -> bool) -> Vec<bool> {
        let mut replaced = BTreeSet::new();
        let mut plan = Vec::new();
        for (index, Entry { source, references }) in self.0.iter().enumerate() {
            let has_later = |name| self.0[index + 1..].iter().any(|later| later.references.contains(name));
            let is_superseded = !references.is_empty() && references.iter().all(has_later);
            let is_current =
                matches!(source, Source::Loaded(path) if is_imported(path)) && references.is_disjoint(&replaced);
            let is_needed = !is_superseded && !is_current;
            if is_needed {
                replaced.extend(references.iter().cloned());
            }
            plan.push(is_needed);
        }
        plan
    }
}

/// The SHA-256 of a file, in hexadecimal.
fn file_digest(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match io::Read::read(&mut file, &mut buffer)? {
            0 => return Ok(hex::encode(hash.finalize())),
            length => hash.update(&buffer[..length]),
        }
    }
}

/// When each archive was first seen. Those that have left the directory are forgotten, so that putting an earlier build
/// back takes effect.
fn first_seen(file: &Path, archives: &[PathBuf]) -> anyhow::Result<Vec<Timestamp>> {
    let recorded: Option<BTreeMap<String, Timestamp>> = state::read_json(file)?;
    let now = Timestamp::now();
    let look_up = |path: &PathBuf| -> anyhow::Result<(String, Timestamp)> {
        let digest = file_digest(path)?;
        let time = match &recorded {
            Some(recorded) => recorded.get(&digest).copied().unwrap_or(now),
            // An earlier version may have imported it, before the archives that were loaded since.
            None => Timestamp::try_from(fs::metadata(path)?.modified()?)?.min(now),
        };
        Ok((digest, time))
    };
    let seen = archives.iter().map(|path| look_up(path).with_context(|| path.display().to_string()));
    let seen = seen.collect::<anyhow::Result<Vec<_>>>()?;
    let current = BTreeMap::from_iter(seen.iter().cloned());
    // A start without `--images` forgets nothing.
    if recorded.is_none_or(|recorded| !current.is_empty() && recorded != current) {
        state::write_json(file, &current)?;
    }
    Ok(seen.into_iter().map(|(_, time)| time).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::images::archive::archive;

    fn build(tags: &[&str], version: u8) -> Vec<u8> {
        archive(&[("manifest.json", json!([{"RepoTags": tags, "Version": version}]))])
    }

    /// The archives that a node imports, in order.
    fn imports(loaded: &LoadedImages, archives: &[PathBuf], is_new_node: bool) -> Vec<&'static str> {
        let catalog = Catalog::open(loaded, archives).unwrap();
        let needed = catalog.0.iter().zip(catalog.plan(|_| !is_new_node)).filter(|(_, is_needed)| *is_needed);
        let label = |(entry, _): (&Entry, bool)| match entry.source {
            Source::Builtin(image) => image.name,
            Source::Directory(_) => "directory",
            Source::Loaded(_) => "loaded",
        };
        needed.map(label).collect()
    }

    #[test]
    fn the_version_that_was_supplied_last_wins_on_every_node() {
        let root = tempfile::tempdir().unwrap();
        let (loaded, archives) = (LoadedImages::new(root.path()), [root.path().join("app.tar")]);
        fs::write(&archives[0], build(&["app:dev"], 1)).unwrap();
        assert_eq!(imports(&loaded, &archives, true), ["pause", "echo", "directory"]);

        loaded.add(&build(&["docker.io/library/app:dev", "trireme.local/echo:1"], 2)[..], |_| Ok(())).unwrap();
        fs::write(&archives[0], build(&["app:dev"], 1)).unwrap();
        assert_eq!(imports(&loaded, &[], false), ["pause"]);
        assert_eq!(imports(&loaded, &archives, false), ["pause"]);
        assert_eq!(imports(&loaded, &archives, true), ["pause", "loaded"]);

        fs::write(&archives[0], build(&["app:dev"], 3)).unwrap();
        assert_eq!(imports(&loaded, &archives, false), ["pause", "directory"]);
        assert_eq!(imports(&loaded, &archives, true), ["pause", "loaded", "directory"]);
    }

    #[test]
    fn a_loaded_image_is_imported_again_after_an_archive_of_several() {
        let root = tempfile::tempdir().unwrap();
        let (loaded, archives) = (LoadedImages::new(root.path()), [root.path().join("all.tar")]);
        fs::write(&archives[0], build(&["app:dev", "db:1"], 1)).unwrap();
        loaded.add(&build(&["app:dev"], 2)[..], |_| Ok(())).unwrap();
        assert_eq!(imports(&loaded, &archives, false), ["pause", "echo", "directory", "loaded"]);
    }
}
