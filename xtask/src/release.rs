//! `cargo xtask record-release`: records the interfaces that the next release is compared with; see
//! docs/contributing/releases.md.

use std::env;

use crate::run::{command, run};

/// Runs the tests that compare the lists in `tests/released`. Each test replaces its list once it has passed.
pub(crate) fn record() -> anyhow::Result<()> {
    let xtask = env::current_exe()?;
    for arguments in [&["test", "--only", "unit"][..], &["e2e", "history::changes_are_recorded"]] {
        run(command(&xtask).args(arguments).env("TRIREME_RECORD_RELEASE", "1"))?;
    }
    Ok(())
}
