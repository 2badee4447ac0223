//! The Python wheel: the binary, and the pytest fixtures of `cli/python`.

use std::{
    env::consts::ARCH,
    path::{Path, PathBuf},
};

use super::{VERSION, debian::required_glibc, write_checksum};
use crate::{
    paths,
    run::{command, output},
};

/// Writes the wheel and its checksum into a directory. Returns the wheel's path.
pub(super) fn write(binary: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let glibc = required_glibc(binary)?;
    let platform = format!("manylinux_{}_{ARCH}", Vec::from_iter(glibc.split('.').take(2)).join("_"));
    let mut python = command("python3");
    python.arg(paths::root().join("cli/python/build_wheel.py")).arg(binary).args([VERSION, &platform]).arg(directory);
    let wheel = PathBuf::from(output(&mut python)?.trim_end());
    write_checksum(&wheel)?;
    Ok(wheel)
}
