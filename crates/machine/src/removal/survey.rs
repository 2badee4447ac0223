//! Compares a record with the disk. It changes nothing, and does not look into trees, which may be another user's.

use std::{
    fmt, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use regex::RegexSet;

use super::record::{Kind, Record, Rule, Scope};
use crate::{state::if_exists, teardown};

/// What the removal of a record would do.
#[derive(Debug, Default)]
pub struct Survey {
    /// The entries that stay. One for a directory stands for all of its contents.
    pub kept: Vec<Kept>,
    /// The directories of the PersistentVolumes that go.
    pub volumes: Vec<PathBuf>,
    /// The scheduled backups that go.
    pub backups: Vec<PathBuf>,
    /// The canonical path of the record's base.
    pub(super) base: PathBuf,
    /// The entries that go, in order. A directory follows its contents.
    pub(super) own: Vec<(PathBuf, Removal)>,
    mounts: Vec<PathBuf>,
}

/// An entry that is not removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// Its absolute path.
    pub path: PathBuf,
    /// Why it stays.
    pub reason: Reason,
}

/// Why an entry is not removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The record does not list it.
    Foreign,
    /// It is a link that Trireme did not create. Its target may have the cluster's data.
    Link,
    /// It is a mount point that the record does not list.
    Mount,
    /// It is a mount point that the record lists, or is inside a tree that it lists.
    MountInOwnFiles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    File,
    EmptyDirectory,
    Tree,
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let note = match self.reason {
            Reason::Foreign => "",
            Reason::Link => " (a link, with its target)",
            Reason::Mount | Reason::MountInOwnFiles => " (a mount)",
        };
        write!(f, "{}{note}", self.path.display())
    }
}

impl Survey {
    /// Finds the record's files, and the others among them.
    pub fn of(record: &Record) -> anyhow::Result<Self> {
        let Some(base) = if_exists(&record.base, Path::canonicalize)? else { return Ok(Self::default()) };
        let mounts = teardown::mount_points()?.into_iter().map(PathBuf::from).collect();
        let mut survey = Self { base: base.clone(), mounts, ..Self::default() };

        match &record.scope {
            Scope::Entries(rules) => survey.visit_directory(&base, rules)?,
            Scope::Entry(name, kind) => survey.visit(base.join(name), &[kind])?,
        }
        Ok(survey)
    }

    /// Whether there is nothing to remove.
    pub fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    /// Visits the entries in the order of the rules.
    fn visit_directory(&mut self, directory: &Path, rules: &[Rule]) -> anyhow::Result<()> {
        let patterns = RegexSet::new(rules.iter().map(|rule| format!("^(?:{})$", rule.pattern)))?;
        let mut entries = Vec::new();
        for entry in if_exists(directory, fs::read_dir)?.into_iter().flatten() {
            let name = entry.with_context(|| directory.display().to_string())?.file_name();
            entries.push((Vec::from_iter(patterns.matches(&name.to_string_lossy())), name));
        }
        entries.sort();

        for (matches, name) in entries {
            let kinds = Vec::from_iter(matches.iter().map(|index| &rules[*index].kind));
            self.visit(directory.join(name), &kinds)?;
        }
        Ok(())
    }

    /// `kinds` are those of the rules that match the entry's name.
    fn visit(&mut self, path: PathBuf, kinds: &[&Kind]) -> anyhow::Result<()> {
        // First, because a network filesystem may not respond.
        if self.mounts.contains(&path) {
            let is_listed = kinds.first().is_some_and(|kind| has_own_files(kind));
            self.keep(path, if is_listed { Reason::MountInOwnFiles } else { Reason::Mount });
            return Ok(());
        }
        let Some(metadata) = if_exists(&path, fs::symlink_metadata)? else { return Ok(()) };

        match kinds.iter().find(|kind| has_type(&metadata, kind)) {
            None | Some(Kind::Foreign) => {
                self.keep(path, if metadata.is_symlink() { Reason::Link } else { Reason::Foreign });
            }
            Some(Kind::File | Kind::Link | Kind::Binary) => self.own.push((path, Removal::File)),
            Some(Kind::Backup) => {
                self.backups.push(path.clone());
                self.own.push((path, Removal::File));
            }
            Some(Kind::Tree) => self.add_tree(path),
            Some(Kind::Volume) => {
                self.volumes.push(path.clone());
                self.add_tree(path);
            }
            Some(Kind::Directory(rules)) => {
                let kept_before = self.kept.len();
                self.visit_directory(&path, rules)?;
                if self.kept.len() == kept_before {
                    self.own.push((path, Removal::EmptyDirectory));
                }
            }
        }
        Ok(())
    }

    fn add_tree(&mut self, path: PathBuf) {
        let mut inside = Vec::from_iter(self.mounts.iter().filter(|mount| mount.starts_with(&path)).cloned());
        inside.sort();
        inside.dedup_by(|inner, outer| inner.starts_with(outer));
        for mount in inside {
            self.keep(mount, Reason::MountInOwnFiles);
        }

        self.own.push((path, Removal::Tree));
    }

    fn keep(&mut self, path: PathBuf, reason: Reason) {
        self.kept.push(Kept { path, reason });
    }
}

fn has_own_files(kind: &Kind) -> bool {
    match kind {
        Kind::Foreign => false,
        Kind::Directory(rules) => !rules.is_empty(),
        _ => true,
    }
}

fn has_type(metadata: &fs::Metadata, kind: &Kind) -> bool {
    match kind {
        Kind::File | Kind::Backup => !metadata.is_dir() && !metadata.is_symlink(),
        Kind::Link => metadata.is_symlink(),
        // A link has every permission.
        Kind::Binary => !metadata.is_dir() && metadata.permissions().mode() & 0o111 != 0,
        Kind::Directory(_) | Kind::Tree | Kind::Volume => metadata.is_dir(),
        Kind::Foreign => true,
    }
}
