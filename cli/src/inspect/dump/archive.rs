//! The dump's directory. Every file goes through a [`Redactor`] and counts towards the size limit.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_machinery::codec::yaml;

use crate::inspect::redact::Redactor;
use crate::ui::sudo;

/// How much of the end of each log is kept.
pub(super) const MAX_LOG_BYTES: usize = 2 << 20;
const MAX_TOTAL_BYTES: usize = 256 << 20;
/// The most that a file name may take of Linux's 255 bytes.
const MAX_NAME_BYTES: usize = 240;

/// Creates the directory, which must have no files: they would be published with the dump.
pub(super) fn create(root: &Path) -> anyhow::Result<()> {
    sudo::create_dir_all(root).with_context(|| format!("failed to create {}", root.display()))?;
    let is_empty = fs::read_dir(root).with_context(|| root.display().to_string())?.next().is_none();
    ensure!(is_empty, "{} is not empty; specify a new directory", root.display());
    Ok(())
}

pub(super) struct Archive {
    root: PathBuf,
    pub(super) redactor: Arc<Redactor>,
    bytes: Cell<usize>,
    files: Cell<usize>,
    missing: RefCell<BTreeSet<String>>,
}

impl Archive {
    pub(super) fn new(root: &Path, redactor: Redactor, missing: Vec<String>) -> Self {
        let missing = RefCell::new(missing.into_iter().collect());
        Self { root: root.to_owned(), redactor: redactor.into(), bytes: 0.into(), files: 0.into(), missing }
    }

    /// Records what the dump lacks, and why.
    pub(super) fn note(&self, line: String) {
        self.missing.borrow_mut().insert(line);
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() >= MAX_TOTAL_BYTES
    }

    pub(super) fn text(&self, path: &[&str], text: &str) {
        self.write(path, &self.redactor.text(text));
    }

    pub(super) fn yaml(&self, path: &[&str], mut value: Value) {
        self.redactor.value(&mut value);
        self.write(path, &yaml::write(&value));
    }

    /// Cuts the log after redacting it, so that no secret is cut in half.
    pub(super) fn log(&self, path: &[&str], text: &str) {
        let text = self.redactor.log(text);
        let start = text.ceil_char_boundary(text.len().saturating_sub(MAX_LOG_BYTES));
        self.write(path, &text[start..]);
    }

    fn write(&self, path: &[&str], text: &str) {
        self.bytes.set(self.bytes.get() + text.len());
        if self.is_full() {
            return self.note(format!("further files: the dump has reached {} MiB", MAX_TOTAL_BYTES >> 20));
        }
        if let Err(error) = self.create_file(path, text) {
            self.note(format!("{}: {error}", path.join("/")));
        }
    }

    fn create_file(&self, path: &[&str], text: &str) -> io::Result<()> {
        let path = self.root.join(PathBuf::from_iter(path.iter().map(|name| file_name(name))));
        path.parent().map_or(Ok(()), sudo::create_dir_all)?;
        File::create_new(&path)?.write_all(text.as_bytes())?;
        self.files.set(self.files.get() + 1);
        sudo::hand_over(&path)
    }

    /// Returns the number of files, and what is missing.
    pub(super) fn finish(self) -> anyhow::Result<(usize, Vec<String>)> {
        let missing = Vec::from_iter(self.missing.borrow().iter().map(|line| self.redactor.text(line)));
        if !missing.is_empty() {
            self.create_file(&["missing.txt"], &(missing.join("\n") + "\n")).context("failed to write missing.txt")?;
        }
        Ok((self.files.get(), missing))
    }
}

/// Names come from the server, and must stay inside the directory. CI systems also reject characters such as `:`.
fn file_name(name: &str) -> String {
    let is_safe = |(at, c): (usize, char)| c.is_ascii_alphanumeric() || at > 0 && "-_.".contains(c);
    name.char_indices().map(|it| if is_safe(it) { it.1 } else { '_' }).take(MAX_NAME_BYTES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::redact::Secrets;

    #[test]
    fn names_and_sizes_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::new(dir.path(), Secrets::default().redactor(), Vec::new());
        archive.log(&["..", "/a:b"], &("é".repeat(MAX_LOG_BYTES / 2) + "end"));
        let log = fs::read_to_string(dir.path().join("_./_a_b")).unwrap();
        assert!(log.len() <= MAX_LOG_BYTES && log.ends_with("end"));
        archive.bytes.set(MAX_TOTAL_BYTES - 1);
        archive.text(&["late"], "text");
        assert!(archive.finish().unwrap().1[0].contains("256 MiB") && !dir.path().join("late").exists());
        create(dir.path()).unwrap_err();
    }
}
