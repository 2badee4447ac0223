//! `cargo xtask dockerfile`: the Dockerfile's compile stages, on stand-in base images under the official names.

use std::fs;

use anyhow::{Context as _, ensure};

use super::{Engine, images, start_build_engine};
use crate::{
    paths,
    run::{command, output, run as execute},
    setup,
};

const IMAGE: &str = "trireme.test/compiled-node:1";

/// Builds the node image from source and runs each binary that was compiled for it.
pub(crate) fn run() -> anyhow::Result<()> {
    setup::docker()?;
    let engine = start_build_engine()?;
    let docker = || engine.docker();
    images::build_base(&docker)?;
    build_toolchain_image(&engine, "golang", &output(command("go").args(["env", "GOROOT"]))?)?;
    build_toolchain_image(&engine, "rust", &output(command("rustc").arg("--print=sysroot"))?)?;
    execute(images::build_command(&docker, "Dockerfile", "node", IMAGE).arg("--progress=plain").arg(paths::root()))?;

    let script =
        "trireme --version; trireme image export /tmp; containerd --version; containerd-shim-runc-v2 -v; ctr --version
        crictl --version; for service in /usr/local/bin/trireme-*; do $service --help >/dev/null; done";
    let stdout = output(docker().args(["run", "--rm", "--network=none", "--entrypoint=sh", IMAGE, "-ec", script]))?;
    print!("{stdout}");
    ensure!(stdout.starts_with(concat!("trireme ", env!("CARGO_PKG_VERSION"))), "the image has the wrong version");
    Ok(())
}

/// Builds the stand-in for an official toolchain image from the local installation at `root`.
fn build_toolchain_image(engine: &Engine, repository: &str, root: &str) -> anyhow::Result<()> {
    let context = tempfile::tempdir()?;
    execute(command("cp").args(["--recursive", "--dereference", root.trim()]).arg(context.path().join("toolchain")))?;
    let bundle = "/etc/ssl/certs/ca-certificates.crt";
    fs::copy(bundle, context.path().join("ca-certificates.crt")).context(bundle)?;
    let image = images::dockerfile_base(repository)?;
    images::build_from_binaries(&|| engine.docker(), images::STAND_IN_FILE, repository, &image, context.path())
}
