//! Reads and replaces a user's kubeconfig. Errors never quote its values.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempPath};
use trireme_inspect::manifests;
use trireme_lifecycle::kubeconfig;
use trireme_machinery::codec::yaml;

use crate::ui::sudo;

const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Linux's limit.
const MAX_SYMLINKS: usize = 40;

/// The document, or `None` if there is no such file.
///
/// # Errors
/// It is no kubeconfig, or writing it back would lose data.
pub(crate) fn read(path: &Path) -> anyhow::Result<Option<Value>> {
    Ok(read_with_text(path)?.map(|(_, document)| document))
}

fn read_with_text(path: &Path) -> anyhow::Result<Option<(String, Value)>> {
    let read = || match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        metadata => {
            ensure!(metadata?.is_file(), "not a regular file");
            let text = String::from_utf8(manifests::load(path)?).context("not UTF-8")?;
            parse(&text).map(|document| Some((text, document)))
        }
    };
    read().with_context(|| path.display().to_string())
}

fn parse(text: &str) -> anyhow::Result<Value> {
    let text = text.trim_start_matches('\u{feff}');
    let document = Some(manifests::yaml_document(text)?).filter(|it| !it.is_null()).unwrap_or_else(|| json!({}));
    ensure!(document.is_object() && document.get("kind").is_none_or(|kind| kind == "Config"), "not a kubeconfig");
    for key in ["clusters", "users", "contexts"] {
        ensure!(document[key].is_null() || document[key].is_array(), "{key} must be a list");
    }
    // Both come from concatenating files.
    let has_duplicates = yaml::parse(text.as_bytes()).is_ok_and(|parsed| !parsed.duplicates.is_empty());
    ensure!(!has_duplicates, "a key appears twice, and one of its values would be lost");
    let is_separator = |line: &&str| line.starts_with("---") || line.starts_with("...");
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    let mut rest = lines.skip_while(|line| line.trim_end() == "---").skip(1).skip_while(|line| !is_separator(line));
    ensure!(rest.all(|line| matches!(line.trim_end(), "---" | "...")), "it has several YAML documents");
    Ok(document)
}

/// Changes a file atomically, or creates it. An existing file keeps its owner, mode and comments, and a symlink its target.
pub(crate) fn update(path: &Path, change: impl FnOnce(&mut Value) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let update = || {
        let path = std::path::absolute(path)?;
        let target = follow_symlinks(&path)?;
        let directory = target.parent().context("not a file")?;
        sudo::create_dir_all(directory)?;
        let _lock = lock(&path)?;
        let (text, mut document) = read_with_text(&target)?.unwrap_or_else(|| (String::new(), json!({})));
        change(&mut document)?;
        let mut file = NamedTempFile::new_in(directory)?;
        match File::options().write(true).open(&target) {
            Err(error) if error.kind() == ErrorKind::NotFound => sudo::hand_over(file.path())?,
            existing => {
                let existing = existing?.metadata()?;
                fchown(&file, Some(existing.uid()), Some(existing.gid())).context("cannot keep its owner")?;
                file.as_file().set_permissions(existing.permissions())?;
                if existing.mode() & 0o004 != 0 {
                    eprintln!("warning: every user can read {}; restrict it with chmod 600", path.display());
                }
            }
        }
        file.write_all(kubeconfig::rewrite(&text, &document).as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&target)?;
        anyhow::Ok(())
    };
    update().with_context(|| format!("failed to update {}", path.display()))
}

/// Unlike `canonicalize`, accepts a link whose target does not exist yet.
fn follow_symlinks(path: &Path) -> anyhow::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_SYMLINKS {
        let Ok(target) = fs::read_link(&path) else { return Ok(path) };
        path.pop();
        path.push(target);
    }
    bail!("too many levels of symlinks")
}

/// Takes the lock that kubectl takes.
fn lock(path: &Path) -> anyhow::Result<TempPath> {
    let (lock, started) = (path.with_added_extension("lock"), Instant::now());
    loop {
        match File::create_new(&lock) {
            Ok(_) => return Ok(TempPath::try_from_path(lock)?),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
            Err(_) if started.elapsed() > LOCK_TIMEOUT => {
                bail!("another program holds {}; delete it if none is running", lock.display())
            }
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}
