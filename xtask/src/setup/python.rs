//! The Python environment for the replay scripts, the Python client test and the Python linters.

use std::{fs, path::Path};

use anyhow::Context as _;

use super::requirements;
use crate::{
    paths,
    run::{command, python, run},
};

/// The file in the environment that has the installed requirements.
const STAMP: &str = "requirements.txt";
/// The sentence in the [`STAMP`] that tells xtask's environment from a user's, which may have a file of that name too.
const OWNER_MARK: &str = "xtask installs these into its cache.";

/// Installs `tests/requirements.txt` into the cache, unless it is unchanged since the last installation.
pub(crate) fn ensure() -> anyhow::Result<()> {
    let file = paths::root().join("tests/requirements.txt");
    let required = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    check_owner(&paths::venv())?;

    let stamp = paths::venv().join(STAMP);
    let is_usable = paths::venv().join("bin/pip").exists() && is_supported(&paths::venv().join("bin/python"));
    if is_usable && fs::read_to_string(&stamp).is_ok_and(|installed| installed == required) {
        return Ok(());
    }
    if !is_usable {
        super::install(&[requirements::PYTHON])?;
        super::require(is_supported(Path::new("python3")), "needs Python 3.15 or newer as `python3`")?;
        start_over(&paths::venv())?;
        run(command("python3").args(["-m", "venv"]).arg(paths::venv()))?;
    }
    println!("setup: installing tests/requirements.txt into {}", paths::venv().display());
    run(python("pip").args(["install", "--quiet", "--disable-pip-version-check", "--requirement"]).arg(file))?;
    fs::write(&stamp, required).with_context(|| stamp.display().to_string())
}

/// Whether this interpreter runs, and has at least the version of `.python-version`.
fn is_supported(interpreter: &Path) -> bool {
    let check = command(interpreter).args(["-c", "import sys; sys.exit(sys.version_info < (3, 15))"]).status();
    check.is_ok_and(|status| status.success())
}

/// Refuses a directory that xtask did not create, because `$TRIREME_CACHE` can have the user's own `venv`.
fn check_owner(directory: &Path) -> anyhow::Result<()> {
    let is_marked = fs::read_to_string(directory.join(STAMP)).is_ok_and(|stamp| stamp.contains(OWNER_MARK));
    anyhow::ensure!(
        is_marked || !directory.exists(),
        "xtask has no record of creating {}, so it installs nothing there; move it, or set TRIREME_CACHE",
        directory.display()
    );
    Ok(())
}

/// Leaves the directory with only a [`STAMP`] that lists nothing, so that an interrupted installation can be replaced too.
fn start_over(directory: &Path) -> anyhow::Result<()> {
    let stamp = directory.join(STAMP);
    let name = directory.display();

    check_owner(directory)?;
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("failed to remove {name}"))?;
    }

    fs::create_dir_all(directory).with_context(|| format!("failed to create {name}"))?;
    fs::write(&stamp, format!("# {OWNER_MARK}\n")).with_context(|| stamp.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_that_xtask_began_is_replaced() {
        let cache = tempfile::tempdir().unwrap();
        let directory = cache.path().join("venv");
        start_over(&directory).unwrap();
        fs::write(directory.join("pyvenv.cfg"), "version = 3.11.2").unwrap();

        start_over(&directory).unwrap();
        assert!(!directory.join("pyvenv.cfg").exists());
    }

    #[test]
    fn another_environment_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let configuration = directory.path().join("pyvenv.cfg");
        fs::write(&configuration, "version = 3.11.2").unwrap();
        assert!(check_owner(directory.path()).is_err());

        fs::write(directory.path().join(STAMP), "requests==2.32.0\n").unwrap();
        let error = start_over(directory.path()).unwrap_err().to_string();
        assert!(error.contains("xtask has no record of creating"), "{error}");
        assert!(configuration.exists());
    }

    #[test]
    fn a_finished_installation_is_still_recognized() {
        let directory = tempfile::tempdir().unwrap();
        fs::copy(paths::root().join("tests/requirements.txt"), directory.path().join(STAMP)).unwrap();
        check_owner(directory.path()).unwrap();
    }
}
