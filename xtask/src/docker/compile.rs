//! `cargo xtask dockerfile`: the Dockerfile's compile stages, on stand-in base images under the official names.

use std::{fs, io::Write as _, path::Path, process::Command, time::SystemTime};

use anyhow::{Context as _, ensure};

use super::{Engine, images, start_build_engine};
use crate::{
    paths,
    run::{command, output, run as execute},
    setup, tools,
};

const IMAGE: &str = "trireme.test/compiled-node:1";
/// A placeholder, which shows that the build argument reaches the binary.
const COMMIT: &str = "000000000000";

/// The machine that the build sees.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Limit each build step to this much memory, without swap.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(64..))]
    memory: Option<u32>,
    /// Report this many CPUs to the build.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    cpus: Option<u16>,
    /// Build without optimization.
    #[arg(long)]
    dev: bool,
}

impl Options {
    fn memory_bytes(&self) -> Option<u64> {
        self.memory.map(|mebibytes| u64::from(mebibytes) << 20)
    }
}

/// Builds the node image from source, runs each binary that was compiled for it, and builds it again after an edit.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::binaries(setup::requirements::DOCKER_BINARIES)?;
    tools::require_go("containerd")?;
    let engine = start_build_engine(options.memory_bytes())?;
    let docker = || engine.docker();
    images::build_base(&docker, images::DEBIAN_13)?;
    images::build_base(&docker, images::DEBIAN_12)?;
    build_toolchain_image(&engine, options, "golang", &output(command("go").args(["env", "GOROOT"]))?)?;
    build_toolchain_image(&engine, options, "rust", &output(command("rustc").arg("--print=sysroot"))?)?;
    execute(&mut build_command(&engine, options, &paths::root()))?;

    let script =
        "trireme --version; trireme image export /tmp; containerd --version; containerd-shim-runc-v2 -v; ctr --version
        crictl --version; for service in /usr/local/bin/trireme-*; do $service --help >/dev/null; done";
    let stdout = output(docker().args(["run", "--rm", "--network=none", "--entrypoint=sh", IMAGE, "-ec", script]))?;
    print!("{stdout}");
    let version = format!("trireme {} ({COMMIT})", env!("CARGO_PKG_VERSION"));
    ensure!(stdout.starts_with(&version), "the image has the wrong version");

    check_rebuild(&engine, options)
}

fn build_command(engine: &Engine, options: &Options, context: &Path) -> Command {
    let mut build = images::build_command(&|| engine.docker(), "Dockerfile", "node", IMAGE);
    build.args(["--progress=plain", &format!("--build-arg=TRIREME_COMMIT={COMMIT}")]);
    build.args(options.dev.then_some("--build-arg=TRIREME_PROFILE=dev")).arg(context);
    build
}

/// Builds a copy of the checkout with one edit. Only the edited crate may be compiled, although its file is older than
/// the cache and all other files are newer.
fn check_rebuild(engine: &Engine, options: &Options) -> anyhow::Result<()> {
    let clone = tempfile::tempdir()?;
    for file in paths::source_files()? {
        let copy = clone.path().join(&file);
        fs::create_dir_all(copy.parent().context("no parent")?)?;
        fs::copy(paths::root().join(&file), copy).with_context(|| file.display().to_string())?;
    }

    // The edit differs between runs, so that Docker has no layer for it.
    let mut edited = fs::File::options().append(true).open(clone.path().join("cli/src/main.rs"))?;
    writeln!(edited, "// {}", clone.path().display())?;
    edited.set_modified(SystemTime::UNIX_EPOCH)?;

    let build = build_command(engine, options, clone.path()).output()?;
    let log = String::from_utf8_lossy(&build.stderr);
    ensure!(build.status.success(), "the second build failed:\n{log}");

    let compiled = Vec::from_iter(log.lines().filter_map(|line| line.split_once(" Compiling ")?.1.split(' ').next()));
    ensure!(compiled == ["trireme-cli"], "an edit of trireme-cli compiled {compiled:?}");
    Ok(())
}

/// Builds the stand-in for an official toolchain image from the local installation at `root`.
fn build_toolchain_image(engine: &Engine, options: &Options, repository: &str, root: &str) -> anyhow::Result<()> {
    let context = tempfile::tempdir()?;
    execute(command("cp").args(["--recursive", "--dereference", root.trim()]).arg(context.path().join("toolchain")))?;
    let bundle = "/etc/ssl/certs/ca-certificates.crt";
    fs::copy(bundle, context.path().join("ca-certificates.crt")).context(bundle)?;
    let image = images::dockerfile_base(repository)?;
    let mut build = images::build_command(&|| engine.docker(), images::STAND_IN_FILE, repository, &image);
    build.args(options.cpus.map(|count| format!("--build-arg=CPUS={count}")));
    build.args(options.memory_bytes().map(|bytes| format!("--build-arg=MEMORY_BYTES={bytes}")));
    output(build.arg("--quiet").arg(context.path())).map(drop)
}
