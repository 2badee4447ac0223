//! The files of the PKI directory that cannot be generated again, which backups contain and machines share. Certificates
//! are reissued from the CAs.
use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
};

use anyhow::{Context as _, bail, ensure};
use trireme_pki::rotation::{CROSS_CERTIFICATE_FILE, Files, JOURNAL_FILE, STAGE_FILE};

use crate::state;

const REQUIRED: [&str; 9] = [
    "ca.crt",
    "ca.key",
    "store-ca.crt",
    "store-ca.key",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "sa.key",
    "encryption.yaml",
    "tokens.csv",
];
/// The first exists only where PostgreSQL is bundled, and the others after a rotation.
const OPTIONAL: [&str; 3] = ["database-password", STAGE_FILE, CROSS_CERTIFICATE_FILE];

/// Reads the files, or those of a replacement that was interrupted.
pub fn read(dir: &Path) -> anyhow::Result<Files> {
    if let Some(files) = state::read_json(&dir.join(JOURNAL_FILE))? {
        return Ok(files);
    }
    let optional = OPTIONAL.into_iter().filter(|name| dir.join(name).exists());
    let read = |name: &str| {
        let path = dir.join(name);
        Ok((name.to_owned(), fs::read_to_string(&path).with_context(|| format!("failed to read {}", path.display()))?))
    };
    REQUIRED.into_iter().chain(optional).map(read).collect()
}

/// Checks that a backup's files are complete, and stay inside the PKI directory.
pub fn validate(files: &Files) -> anyhow::Result<()> {
    if let Some(missing) = REQUIRED.iter().find(|name| !files.contains_key(**name)) {
        bail!("it lacks {missing}");
    }
    for name in files.keys() {
        ensure!(Path::new(name).file_name().is_some_and(|file| file == name.as_str()), "{name:?} is not a file name");
    }
    Ok(())
}

/// Writes the files durably, without replacing any.
pub fn write(dir: &Path, files: &Files) -> anyhow::Result<()> {
    let write_all = || -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        for (name, contents) in files {
            let mode = if name.ends_with(".crt") { 0o644 } else { 0o600 };
            let mut file = File::options().write(true).create_new(true).mode(mode).open(dir.join(name))?;
            file.write_all(contents.as_bytes())?;
            file.sync_all()?;
        }
        File::open(dir)?.sync_all()
    };
    write_all().with_context(|| format!("failed to write the keys to {}", dir.display()))
}

/// Replaces the files. If that is interrupted, [`finish_replacing`] completes it.
pub fn replace(dir: &Path, files: &Files) -> anyhow::Result<()> {
    state::write_private(&dir.join(JOURNAL_FILE), &serde_json::to_vec(files)?)?;
    finish_replacing(dir)
}

/// Completes a replacement, if one was interrupted.
pub fn finish_replacing(dir: &Path) -> anyhow::Result<()> {
    let journal = dir.join(JOURNAL_FILE);
    let Some(files) = state::read_json::<Files>(&journal)? else { return Ok(()) };
    for (name, text) in &files {
        let write = if name.ends_with(".crt") { state::write_atomically } else { state::write_private };
        write(&dir.join(name), text.as_bytes())?;
    }
    fs::remove_file(&journal).with_context(|| journal.display().to_string())
}

#[cfg(test)]
mod tests {
    use trireme_pki::Pki;

    use super::*;

    #[test]
    fn backup_contains_every_irreplaceable_pki_file() {
        let root = tempfile::tempdir().unwrap();
        let (original, restored) = (root.path().join("original"), root.path().join("restored"));
        Pki::open(&original).unwrap().database_password().unwrap();
        let mut files = read(&original).unwrap();
        validate(&files).unwrap();
        write(&restored, &files).unwrap();
        Pki::open(&restored).unwrap().database_password().unwrap();
        for entry in fs::read_dir(&original).unwrap() {
            let name = entry.unwrap().file_name();
            assert!(fs::read(original.join(&name)).unwrap() == fs::read(restored.join(&name)).unwrap(), "{name:?}");
        }

        let next = trireme_pki::rotation::advance(&files).unwrap();
        fs::write(restored.join(JOURNAL_FILE), serde_json::to_vec(&next).unwrap()).unwrap();
        assert!(read(&restored).unwrap() == next, "an interrupted replacement counts as done");
        finish_replacing(&restored).unwrap();
        assert!(read(&restored).unwrap() == next && !restored.join(JOURNAL_FILE).exists());

        files.insert("../outside".to_owned(), String::new());
        assert!(validate(&files).unwrap_err().to_string().contains("is not a file name"));
    }
}
