//! The npm packages and the browser that check the console. Building it needs neither.

use std::{fs, path::PathBuf, process::Command};

use crate::{
    host, paths,
    run::{command, run},
};

fn directory() -> PathBuf {
    paths::root().join("services/console/web")
}

/// npm, in the console's directory.
pub(crate) fn npm() -> Command {
    let mut npm = command("npm");
    npm.current_dir(directory());
    npm
}

/// Installs the packages of the lock file, unless it is unchanged since the last installation.
pub(crate) fn packages() -> anyhow::Result<()> {
    super::require(host::find("npm").is_some(), "needs Node.js 26 or newer, with npm")?;
    let (locked, stamp) =
        (fs::read(directory().join("package-lock.json"))?, directory().join("node_modules/.installed"));
    if fs::read(&stamp).is_ok_and(|installed| installed == locked) {
        return Ok(());
    }
    run(npm().args(["ci", "--engine-strict", "--ignore-scripts", "--no-audit", "--no-fund"]))?;
    Ok(fs::write(stamp, locked)?)
}

/// Also installs Chromium, unless the host has it or Chrome.
pub(crate) fn browser() -> anyhow::Result<()> {
    packages()?;
    if host::find("google-chrome").is_some() { Ok(()) } else { super::binaries(&[("chromium", "chromium")]) }
}
