//! Images with the real binaries under the official images' names, so that the tests need no registry.

use std::{fs, path::Path, process::Command};

use anyhow::Context as _;
use serde_json::json;
use tempfile::TempDir;
use trireme_testkit::installed;

use super::run;

pub(super) fn traefik() -> anyhow::Result<TempDir> {
    build(include_str!("../../../cli/src/up/addons/ingress/traefik.yaml"), &installed("bin/traefik"), "traefik")
}

pub(super) fn registry() -> anyhow::Result<TempDir> {
    let binary = installed("tools/docker-registry/usr/bin/docker-registry");
    build(include_str!("../../../cli/src/up/addons/registry.yaml"), &binary, "registry")
}

/// A directory for `--images`, with the image that the manifest names.
fn build(manifest: &str, binary: &Path, name: &str) -> anyhow::Result<TempDir> {
    let image = manifest.lines().find_map(|line| line.trim().strip_prefix("image: ")).context("no image")?;
    let binary = fs::canonicalize(binary).with_context(|| format!("no {name}: run `cargo xtask test e2e`"))?;
    let (work, images) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let path = |name: &str| work.path().join(name);
    std::os::unix::fs::symlink(binary, path(name))?;
    // Even a Go binary without libraries needs the dynamic loader if it is position-independent.
    let archive =
        r#"tar -chf layer.tar "$1" -C / $(cd / && ls lib64/ld-linux* lib/ld-linux* lib/*/libc.so.6 2>/dev/null)"#;
    run(Command::new("sh").args(["-c", archive, "sh", name]).current_dir(&work))?;
    let digest = format!("sha256:{}", &run(Command::new("sha256sum").arg(path("layer.tar")))?[..64]);
    let config = json!({
        "architecture": trireme_machinery::go::architecture(),
        "os": "linux",
        "config": {"Entrypoint": [name], "Env": ["PATH=/"]},
        "rootfs": {"type": "layers", "diff_ids": [digest]},
    });
    let index = json!([{"Config": "config.json", "RepoTags": [image], "Layers": ["layer.tar"]}]);
    fs::write(path("config.json"), config.to_string())?;
    fs::write(path("manifest.json"), index.to_string())?;
    let files = ["manifest.json", "config.json", "layer.tar"];
    run(Command::new("tar").arg("-cf").arg(images.path().join("image.tar")).args(files).current_dir(&work))?;
    Ok(images)
}
