//! The files of `verify`:
//!
//! ```text
//! bin/trireme             the binary under test, with a link for each service
//! xtask                   a copy of xtask, for the container of the extended tests
//! locks/                  the locks with which concurrent runs share the work
//! SHA256/STEP.tsv         one line for each attempt at a test: its outcome and its name
//! SHA256/logs/STEP-N/     the logs of one batch
//! ```

use std::{
    fs::{self, File, TryLockError},
    io::{ErrorKind, Write as _},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;

use super::step::Step;
use crate::{
    conformance::Outcome,
    paths,
    run::{command, output},
};

/// The binary under test and its results.
pub(super) struct Storage {
    directory: PathBuf,
    digest: String,
    /// A shared lock, which keeps other runs from replacing the binary.
    _lock: File,
}

impl Storage {
    /// Opens the results of the binary that was imported last.
    pub(super) fn open(directory: &Path) -> anyhow::Result<Self> {
        let binary = directory.join("bin/trireme");
        ensure!(binary.is_file(), "there is no previous run in {}: run `cargo xtask verify`", directory.display());
        let lock = File::open(directory.join("lock")).with_context(|| format!("{}/lock", directory.display()))?;
        lock.lock_shared()?;
        fs::create_dir_all(directory.join("locks")).with_context(|| format!("{}/locks", directory.display()))?;
        Ok(Self { directory: directory.to_owned(), digest: sha256(&binary)?, _lock: lock })
    }

    /// Copies a `trireme` binary, so that later builds do not change what is tested, and opens its results.
    pub(super) fn import(directory: &Path, binary: &Path) -> anyhow::Result<Self> {
        let (digest, bin) = (sha256(binary)?, directory.join("bin"));
        let copy = bin.join("trireme");
        let previous = copy.exists().then(|| sha256(&copy)).transpose()?;
        if previous.as_ref() != Some(&digest) {
            fs::create_dir_all(&bin).with_context(|| bin.display().to_string())?;
            let _lock = try_lock(&directory.join("lock"))?
                .context("another `cargo xtask verify` is testing a different binary")?;
            for service in fs::read_dir(paths::root().join("services"))? {
                let link = bin.join(format!("trireme-{}", service?.file_name().display()));
                if !link.is_symlink() {
                    symlink("trireme", &link).with_context(|| link.display().to_string())?;
                }
            }
            install(binary, &copy)?;
            if let Some(previous) = previous {
                println!("verify: the binary has changed; the results for {previous} do not apply to it");
            }
        }
        Self::open(directory)
    }

    /// The binary's SHA-256.
    pub(super) fn digest(&self) -> &str {
        &self.digest
    }

    pub(super) fn binaries(&self) -> PathBuf {
        self.directory.join("bin")
    }

    /// Copies the running xtask to [`Self::xtask`]. A build may replace the original before it is needed.
    pub(super) fn copy_xtask(&self) -> anyhow::Result<()> {
        install(Path::new("/proc/self/exe"), &self.xtask())
    }

    pub(super) fn xtask(&self) -> PathBuf {
        self.directory.join("xtask")
    }

    /// Locks the test at this index of a step's list until the file is closed, unless another run has locked it.
    pub(super) fn try_lock_test(&self, step: Step, index: usize) -> anyhow::Result<Option<File>> {
        try_lock(&self.directory.join(format!("locks/{step}-{index}")))
    }

    /// Waits until no other run is changing the files that all runs share, and then does `work`.
    pub(super) fn exclusively<T>(&self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let lock = create(&self.directory.join("locks/files"))?;
        lock.lock()?;
        work()
    }

    pub(super) fn has_results(&self) -> bool {
        Step::value_variants().iter().any(|step| self.results_file(*step).exists())
    }

    /// Every attempt at a step's tests, oldest first.
    pub(super) fn load(&self, step: Step) -> anyhow::Result<Vec<(String, Outcome)>> {
        let file = self.results_file(step);
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| file.display().to_string())?,
        };
        let parse = |line: &str| {
            let (outcome, name) = line.split_once('\t')?;
            Some((name.to_owned(), Outcome::ALL.into_iter().find(|known| known.name() == outcome)?))
        };
        let invalid = |line: &str| format!("{}: expected an outcome, a tab and a name: {line}", file.display());
        text.lines().map(|line| parse(line).with_context(|| invalid(line))).collect()
    }

    /// Adds results atomically.
    pub(super) fn save(&self, step: Step, results: &[(String, Outcome)]) -> anyhow::Result<()> {
        let file = self.results_file(step);
        let write = |saved: &[(String, Outcome)]| {
            let lines = saved.iter().chain(results).map(|(name, outcome)| format!("{}\t{name}\n", outcome.name()));
            fs::create_dir_all(self.directory.join(&self.digest))?;
            let temporary = file.with_extension("new");
            let mut new = File::create(&temporary)?;
            new.write_all(String::from_iter(lines).as_bytes())?;
            new.sync_all()?;
            fs::rename(temporary, &file)
        };
        self.exclusively(|| write(&self.load(step)?).with_context(|| file.display().to_string()))
    }

    /// Creates a directory for logs. Earlier ones are kept, since they explain the failures.
    pub(super) fn new_log_directory(&self, step: Step) -> anyhow::Result<PathBuf> {
        let logs = self.directory.join(&self.digest).join("logs");
        let mut candidates = (1..u32::MAX).map(|n| logs.join(format!("{step}-{n:02}")));
        self.exclusively(|| {
            let directory = candidates.find(|directory| !directory.exists()).context("too many log directories")?;
            fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
            Ok(directory)
        })
    }

    fn results_file(&self, step: Step) -> PathBuf {
        self.directory.join(&self.digest).join(format!("{step}.tsv"))
    }
}

fn sha256(file: &Path) -> anyhow::Result<String> {
    let input = File::open(file).with_context(|| file.display().to_string())?;
    let line = output(command("sha256sum").stdin(input))?;
    line.split_whitespace().next().map(str::to_owned).context("sha256sum printed nothing")
}

/// Replaces a binary atomically, even while it is running.
fn install(source: &Path, destination: &Path) -> anyhow::Result<()> {
    let temporary = destination.with_extension(std::process::id().to_string());
    let installed = fs::copy(source, &temporary).and_then(|_| fs::rename(&temporary, destination));
    installed.with_context(|| format!("failed to copy {} to {}", source.display(), destination.display()))
}

fn create(path: &Path) -> anyhow::Result<File> {
    File::create(path).with_context(|| path.display().to_string())
}

fn try_lock(path: &Path) -> anyhow::Result<Option<File>> {
    let file = create(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| path.display().to_string()),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn import(directory: &Path, contents: &str) -> anyhow::Result<Storage> {
        fs::write(directory.join("built"), contents)?;
        Storage::import(&directory.join("verify"), &directory.join("built"))
    }

    #[test]
    fn results_belong_to_one_binary() {
        let directory = tempfile::tempdir().unwrap();
        let attempts = [("a".to_owned(), Outcome::Failed), ("a".to_owned(), Outcome::Passed)];
        let storage = import(directory.path(), "abc").unwrap();
        // The example of FIPS 180-2.
        assert_eq!(storage.digest(), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        attempts.chunks(1).for_each(|batch| storage.save(Step::Netpol, batch).unwrap());
        assert_eq!(import(directory.path(), "abc").unwrap().load(Step::Netpol).unwrap(), attempts);

        let error = import(directory.path(), "other").err().unwrap();
        assert_eq!(error.to_string(), "another `cargo xtask verify` is testing a different binary");
        assert_eq!(fs::read_to_string(storage.binaries().join("trireme-store")).unwrap(), "abc");
        drop(storage);
        assert!(!import(directory.path(), "other").unwrap().has_results());
    }

    #[test]
    fn a_damaged_line_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let storage = import(directory.path(), "abc").unwrap();
        storage.save(Step::Slow, &[]).unwrap();
        fs::write(storage.results_file(Step::Slow), "ok\tslow\n").unwrap();
        let error = storage.load(Step::Slow).unwrap_err().to_string();
        assert!(error.ends_with("slow.tsv: expected an outcome, a tab and a name: ok\tslow"), "{error}");
    }
}
