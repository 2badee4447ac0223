//! The tests that are in no suite, because they need other programs, a network or an hour.

use std::path::Path;

use anyhow::Context as _;

use crate::{
    build, paths,
    run::{command, run as execute},
};

/// The name of each test, and its arguments for xtask.
const COMMANDS: [(&str, &[&str]); 8] = [
    ("drop-in", &["drop-in"]),
    ("envtest", &["envtest"]),
    ("kind", &["kind", "test"]),
    ("soak", &["e2e", "--run-ignored", "only", "soak"]),
    ("bare", &["e2e", "--run-ignored", "only", "bare"]),
    ("install-test", &["install-test"]),
    ("dockerfile", &["dockerfile"]),
    ("vm", &["vm"]),
];

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    COMMANDS.into_iter().map(|(name, _)| name)
}

/// Runs one of the [`names`] with this copy of xtask.
pub(super) fn run(xtask: &Path, name: &str) -> anyhow::Result<()> {
    let (_, arguments) = COMMANDS.iter().find(|(known, _)| *known == name).context("unknown command")?;

    let mut test = command(xtask);
    test.env("CARGO_MANIFEST_DIR", paths::root().join("xtask"));
    test.env(build::TESTED_BINARIES_VAR, build::tested_binaries());
    execute(test.args(*arguments))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn xtask_accepts_every_command() {
        for (name, arguments) in COMMANDS {
            assert!(crate::Cli::try_parse_from([&["xtask"], arguments].concat()).is_ok(), "{name}");
        }
    }
}
