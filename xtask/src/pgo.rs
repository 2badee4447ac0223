//! `cargo xtask pgo`: records where the control plane spends its time, for profile-guided optimization.

use std::{
    collections::BTreeSet,
    fs,
    path::{self, PathBuf},
};

use anyhow::Context as _;

use crate::{
    bench,
    build::{self, Profile},
    host, netns,
    run::{cargo, command, output, run},
    setup,
};

/// The services that the training load exercises.
const TRAINED: [&str; 5] =
    ["trireme-apiserver", "trireme-controllers", "trireme-recorder", "trireme-scheduler", "trireme-store"];

/// Builds an instrumented binary, runs the training load on it, and returns the path of the merged profile.
pub(crate) fn record() -> anyhow::Result<PathBuf> {
    let profdata = find_llvm_profdata()?;
    setup::binaries(&[("nats-server", "nats-server")])?;
    netns::prepare()?;
    let profile = path::absolute(build::pgo_profile())?;
    let counters = profile.with_file_name("counters");

    let mut instrument = build::cargo_build(Profile::Dist)?;
    build::set_rustc_flag(&mut instrument, &format!("-Cprofile-generate={}", counters.display()));
    // A package's level is part of its symbols' names. These packages therefore get no profile, and the final build
    // optimizes them as usual instead of taking their code for unused. They also compile much faster now.
    for package in untrained_packages()? {
        instrument.arg(format!("--config=profile.dist.package.{package}.opt-level=0"));
    }
    run(instrument.arg("--bin=trireme"))?;

    let mut train = command(bench::load_generator(Profile::Dev)?);
    train.arg("train").env("TRIREME_BIN", Profile::Dist.directory());
    // Build scripts and earlier runs have left counters.
    if counters.exists() {
        fs::remove_dir_all(&counters).with_context(|| counters.display().to_string())?;
    }
    netns::isolated(|| run(train.env_remove("LLVM_PROFILE_FILE")))?;
    run(command(profdata).args(["merge", "--output"]).arg(&profile).arg(&counters))?;
    Ok(profile)
}

/// The binary's own packages on which no trained service depends.
fn untrained_packages() -> anyhow::Result<BTreeSet<String>> {
    Ok(&own_dependencies(&["trireme-cli"])? - &own_dependencies(&TRAINED)?)
}

/// These packages, and those of the workspace that they depend on.
fn own_dependencies(packages: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--edges=normal", "--prefix=none"]);
    let tree = output(tree.args(packages.iter().map(|package| format!("--package={package}"))))?;
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    Ok(names.filter(|name| name.starts_with("trireme-")).map(str::to_owned).collect())
}

/// The format of the counters changes between versions of LLVM, so the tool must have the compiler's.
fn find_llvm_profdata() -> anyhow::Result<PathBuf> {
    let compiler = output(command("rustc").args(["--version", "--verbose"]))?;
    let version = llvm_major_version(&compiler).context("rustc does not report its version of LLVM")?;
    let libraries = output(command("rustc").arg("--print=target-libdir"))?;
    let from_rustup = PathBuf::from(libraries.trim()).with_file_name("bin").join("llvm-profdata");
    let is_compatible = |tool: &PathBuf| {
        output(command(tool).args(["merge", "--version"])).is_ok_and(|text| llvm_major_version(&text) == Some(version))
    };
    let found = [from_rustup].into_iter().chain(host::find_all("llvm-profdata")).find(is_compatible);
    found.with_context(|| format!("needs llvm-profdata {version}: run `rustup component add llvm-tools`"))
}

fn llvm_major_version(text: &str) -> Option<u32> {
    let (_, rest) = text.split_once("LLVM version")?;
    rest.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_llvm_is_read_from_both_tools() {
        assert_eq!(llvm_major_version("release: 1.95.0\nLLVM version: 22.1.2\n"), Some(22));
        assert_eq!(llvm_major_version("Debian LLVM version 14.0.6\n  Optimized build.\n"), Some(14));
        assert_eq!(llvm_major_version("Unknown command!"), None);
    }

    #[test]
    fn a_library_of_a_trained_service_keeps_its_level() {
        let untrained = untrained_packages().unwrap();
        assert!(untrained.contains("trireme-cli") && untrained.contains("trireme-kubelet"));
        assert!(!untrained.contains("trireme-apiserver") && !untrained.contains("trireme-machinery"));
    }
}
