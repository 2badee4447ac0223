//! The Python environment for the replay scripts, the Python client test and the Python linters.

use std::{fs, path::Path};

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
    let is_usable = paths::venv().join("bin/pip").exists() && is_supported(&paths::venv().join("bin/python"));
    if is_usable && fs::read_to_string(&stamp).is_ok_and(|installed| installed == required) {
        return Ok(());
    }
    if !is_usable {
        super::install(&[requirements::PYTHON])?;
        super::require(is_supported(Path::new("python3")), "needs Python 3.15 or newer as `python3`")?;
        run(command("python3").args(["-m", "venv", "--clear"]).arg(paths::venv()))?;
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
