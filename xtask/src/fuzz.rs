//! `cargo xtask fuzz`: runs the libFuzzer targets in `fuzz/` with `cargo fuzz` on the stable toolchain.

use std::fs;

use anyhow::Context as _;

use crate::{
    paths,
    run::{command, output, run as execute},
    tools,
};

const CARGO_FUZZ_VERSION: &str = "0.13.1";
/// The stack size of a service's threads, in bytes.
const STACK_BYTES: usize = 128 << 20;

/// What to fuzz, and for how long.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only these targets, such as `yaml`.
    targets: Vec<String>,
    /// Seconds to run each target.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Build without optimization: faster to compile, several times slower to run.
    #[arg(long)]
    dev: bool,
}

/// Runs the targets in turn. Interesting inputs stay in `fuzz/corpus` for the next run.
///
/// # Errors
/// The build fails, or a target fails, in which case its input is in `fuzz/artifacts`.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let (cargo_fuzz, directory) = (tools::cargo_install("cargo-fuzz", CARGO_FUZZ_VERSION)?, paths::root().join("fuzz"));
    // Use the same dependency versions as the services.
    fs::copy(paths::root().join("Cargo.lock"), directory.join("Cargo.lock")).context("Cargo.lock")?;
    let mut targets = options.targets.clone();
    if targets.is_empty() {
        targets.extend(output(command(&cargo_fuzz).arg("list"))?.lines().map(str::to_owned));
    }
    for target in targets {
        let corpus = directory.join("corpus").join(&target);
        fs::create_dir_all(&corpus).with_context(|| corpus.display().to_string())?;
        let mut fuzz = command("prlimit");
        // Sanitizers need a nightly toolchain, and mainly find bugs in unsafe code.
        fuzz.arg(format!("--stack={STACK_BYTES}:")).arg(&cargo_fuzz).args(["run", "--sanitizer=none"]);
        fuzz.args(options.dev.then_some("--dev")).arg("--target-dir").arg(paths::target().join("fuzz"));
        fuzz.arg(&target).arg(corpus).arg(directory.join("seeds").join(&target));
        fuzz.args(["--", "-timeout=30", "-verbosity=0", "-print_funcs=0", "-print_final_stats=1"]);
        execute(fuzz.arg(format!("-max_total_time={}", options.seconds)))?;
    }
    Ok(())
}
