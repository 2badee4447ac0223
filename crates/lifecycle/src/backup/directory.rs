//! A directory of backups: their names, and retention.
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
};

use anyhow::Context as _;
use jiff::{Timestamp, civil::DateTime};
use trireme_inspect::text::sanitize;

use super::{format, passphrase::Passphrase, snapshot::Inspector};

const PATTERN: &str = "trireme-%Y%m%dT%H%M%SZ.backup";
/// The suffix of a file that is still being written, after the final name and a random part.
pub(super) const PARTIAL_SUFFIX: &str = ".partial";

/// The file name of a backup. Names sort by time.
pub fn name(time: Timestamp) -> String {
    time.strftime(PATTERN).to_string()
}

/// Whether the writer of a partial file is gone. It holds a lock while it runs.
pub(super) fn is_abandoned(partial: &Path) -> bool {
    File::open(partial).is_ok_and(|file| file.try_lock().is_ok())
}

/// What a backup was taken from.
#[derive(Clone)]
struct Origin {
    ca: Option<String>,
    /// The ID of the store's history. A new or restored store has another.
    incarnation: String,
    /// Distinguishes the copies of a state directory. Earlier versions did not record it.
    instance: Option<String>,
}

impl Origin {
    fn read(path: &Path, passphrase: Option<&Passphrase>) -> anyhow::Result<Self> {
        let (mut manifest, head) =
            format::peek(File::open(path)?, passphrase, |snapshot| Inspector::new(snapshot).head())?;
        Ok(Self { ca: manifest.pki.remove("ca.crt"), incarnation: head.incarnation, instance: manifest.instance })
    }

    fn matches(&self, other: &Self) -> bool {
        (&self.ca, &self.incarnation) == (&other.ca, &other.incarnation)
            && self.instance.as_ref().zip(other.instance.as_ref()).is_none_or(|(this, other)| this == other)
    }
}

/// Deletes old backups of the store that is being backed up, and no others.
pub struct Retention<'a> {
    keep: usize,
    passphrase: Option<&'a Passphrase>,
    /// By file name, since deriving a file's key is slow. `None` if the file could not be read.
    origins: BTreeMap<String, Option<Origin>>,
}

impl<'a> Retention<'a> {
    /// Retains `keep` backups, and opens them with `passphrase`.
    pub fn new(keep: usize, passphrase: Option<&'a Passphrase>) -> Self {
        Self { keep, passphrase, origins: BTreeMap::new() }
    }

    /// Deletes all but the latest backups with the origin of `latest`, which was just written, and the remains of
    /// interrupted ones. Only files that are older than `latest` are considered, so it survives even if the clock was
    /// set back.
    pub fn prune(&mut self, dir: &Path, latest: &str) -> anyhow::Result<()> {
        let mut older = Vec::new();
        for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
            older.extend(entry?.file_name().into_string().ok().filter(|name| name.as_str() < latest));
        }
        older.sort_unstable();
        self.origins.retain(|name, _| older.contains(name));
        let origin = Origin::read(&dir.join(latest), self.passphrase).context("failed to read the new backup")?;
        self.origins.insert(latest.to_owned(), Some(origin.clone()));

        let is_backup = |name: &str| DateTime::strptime(PATTERN, name).is_ok();
        let mut kept = 1;
        let mut foreign = 0;
        for name in older.iter().rev().filter(|name| name.get(..latest.len()).is_some_and(is_backup)) {
            let path = dir.join(name);
            let is_expired = if name.ends_with(PARTIAL_SUFFIX) {
                is_abandoned(&path)
            } else if !is_backup(name) {
                false
            } else if fs::metadata(&path).is_ok_and(|file| file.is_file() && file.len() == 0) {
                true
            } else {
                let is_new = !self.origins.contains_key(name);
                let other =
                    self.origins.entry(name.clone()).or_insert_with(|| Origin::read(&path, self.passphrase).ok());
                let is_own = other.as_ref().is_some_and(|other| other.matches(&origin));
                kept += usize::from(is_own);
                foreign += usize::from(is_new && !is_own);
                is_own && kept > self.keep
            };
            if is_expired {
                fs::remove_file(&path).with_context(|| format!("failed to delete {}", path.display()))?;
            }
        }
        if foreign > 0 {
            trireme_machine::notices::warn(format_args!(
                "--keep ignores {foreign} of the backups in {}: they are from another cluster or store, have \
                 another passphrase, or are damaged",
                sanitize(&dir.display().to_string())
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{format::Manifest, snapshot::snapshot};

    fn day(n: i64) -> String {
        name(Timestamp::from_second(n * 86_400).unwrap())
    }

    fn backup(ca: &str, incarnation: &str, instance: Option<&str>) -> Vec<u8> {
        let pki = [("ca.crt".to_owned(), ca.to_owned())].into();
        let manifest = Manifest { pki, instance: instance.map(str::to_owned), ..Manifest::default() };
        let mut file = Vec::new();
        format::write(&mut file, None, &manifest, |output| Ok(output.write_all(&snapshot(incarnation, &[]))?)).unwrap();
        file
    }

    /// The files that retention deletes after the backup of day 20.
    fn deleted(files: &[(String, Vec<u8>)], keep: usize) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, contents) in files.iter().chain(&[(day(20), backup("ca", "store", Some("here")))]) {
            fs::write(dir.path().join(name), contents).unwrap();
        }
        let in_progress = dir.path().join(format!("{}.other.partial", day(19)));
        let writer = File::create(&in_progress).unwrap();
        writer.lock().unwrap();
        Retention::new(keep, None).prune(dir.path(), &day(20)).unwrap();
        assert!(dir.path().join(day(20)).exists() && in_progress.exists());
        files.iter().map(|(name, _)| name.clone()).filter(|name| !dir.path().join(name).exists()).collect()
    }

    #[test]
    fn retention_deletes_only_older_backups() {
        assert_eq!(day(1), "trireme-19700102T000000Z.backup");
        let partial = format!("{}.x1Y2z3.partial", day(2));
        let foreign = ["notes.txt".to_owned(), "trireme-0-upgrade.backup".to_owned(), format!("{}.gpg", day(1))];
        let names = [&[day(1), day(2), day(3), day(29), partial.clone()], &foreign[..]].concat();
        let files: Vec<_> = names.into_iter().map(|name| (name, backup("ca", "store", None))).collect();

        assert_eq!(deleted(&files, 2), [day(1), day(2), partial.clone()]);
        assert_eq!(deleted(&files, 1), [day(1), day(2), day(3), partial.clone()]);
        assert_eq!(deleted(&files, 9), [partial]);
    }

    #[test]
    fn backups_of_other_clusters_and_stores_are_neither_deleted_nor_counted() {
        let own = backup("ca", "store", Some("here"));
        let files = [
            (day(1), backup("ca", "lost store", Some("here"))),
            (day(2), own.clone()),
            (day(3), own),
            (day(4), backup("other ca", "store", None)),
            (day(5), backup("ca", "store", Some("copy"))),
            (day(6), b"unreadable".to_vec()),
        ];
        assert_eq!(deleted(&files, 2), [day(2)]);
    }

    #[test]
    fn nothing_is_deleted_without_a_new_backup() {
        let dir = tempfile::tempdir().unwrap();
        let old = dir.path().join(day(1));
        fs::write(&old, backup("ca", "store", None)).unwrap();
        let error = Retention::new(1, None).prune(dir.path(), &day(2)).unwrap_err();
        assert!(error.to_string().contains("failed to read the new backup") && old.exists(), "{error}");
    }
}
