//! Runs xtask in a throwaway container, for tests that change the machine that their node runs on.

use std::env;

use crate::{
    paths,
    run::{command, run},
};

/// Set in the container.
const MARKER: &str = "TRIREME_XTASK_CONTAINER";

pub(super) fn is_inside() -> bool {
    env::var_os(MARKER).is_some()
}

/// Repeats this invocation in the container, which shares the checkout, the build and the cache.
pub(super) fn reexec() -> anyhow::Result<()> {
    let mut container = command(paths::root().join("tests/conformance/container.sh"));
    container.args([paths::root(), paths::target(), paths::cache()]).arg("--");
    run(container.arg(env::current_exe()?).args(env::args_os().skip(1)).env(MARKER, "1"))
}
