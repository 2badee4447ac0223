//! `cargo xtask install-test`: installs Trireme in each documented way, and runs the example outside the checkout.

use std::path::{self, PathBuf};

use anyhow::Context as _;
use clap::ValueEnum;

use crate::{
    dist, paths,
    run::{self, command},
    setup,
};

/// What to test.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The methods to test; by default all.
    methods: Vec<Method>,
    /// Package this `trireme` binary instead of building one. The method `cargo` still builds its own.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Fail if it takes longer from the start of the package's installation to a Ready Pod.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    time_limit: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Method {
    /// The Debian package, on a fresh Debian root.
    Package,
    /// The install script, with a server on the loopback interface.
    Script,
    /// The binary from the archive.
    Archive,
    /// `cargo install --git` of the committed HEAD.
    Cargo,
}

/// Tests every selected method, whether or not earlier ones failed.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::require(crate::host::is_root(), "needs root")?;
    setup::run()?;
    setup::binaries(&[("curl", "curl"), ("debootstrap", "debootstrap"), ("git", "git"), ("python3", "python3")])?;
    let methods = if options.methods.is_empty() { Method::value_variants() } else { &options.methods };
    if methods.iter().any(|method| *method != Method::Cargo) {
        dist::run(&dist::Options { binary: options.binary.clone(), ..dist::Options::default() })?;
    }
    run::combine_errors(methods.iter().map(|method| test(*method, options.time_limit)))
}

fn test(method: Method, time_limit: u32) -> anyhow::Result<()> {
    let directory = path::absolute(dist::directory())?;
    let mut script = command("tests/install/run.sh");
    script.arg(method.to_possible_value().context("the method has no name")?.get_name());
    script.env("ARCHIVE", dist::archive(&directory)).env("PACKAGE", dist::package(&directory));
    run::run(script.env("TARGET_DIR", path::absolute(paths::target())?).env("TIME_LIMIT", time_limit.to_string()))
}
