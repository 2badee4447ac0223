//! The Python environment for the replay scripts, the Python client test and the Python linters.

use std::fs;

use anyhow::Context as _;

use super::requirements;
use crate::{
    paths,
    run::{command, python, run},
};

/// Installs `tests/requirements.txt` into the cache, unless it is unchanged since the last installation.
pub(crate) fn ensure() -> anyhow::Result<()> {
    let file = paths::root().join("tests/requirements.txt");
    let required = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let stamp = paths::venv().join("requirements.txt");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == required) {
        return Ok(());
    }
    if !paths::venv().join("bin/pip").exists() {
        super::install(&[requirements::PYTHON])?;
        let version = command("python3").args(["-c", "import sys; sys.exit(sys.version_info < (3, 11))"]).status()?;
        super::require(version.success(), "needs Python 3.11 or newer")?;
        run(command("python3").args(["-m", "venv"]).arg(paths::venv()))?;
    }
    println!("setup: installing tests/requirements.txt into {}", paths::venv().display());
    run(python("pip").args(["install", "--quiet", "--disable-pip-version-check", "--requirement"]).arg(file))?;
    fs::write(&stamp, required).with_context(|| stamp.display().to_string())
}
