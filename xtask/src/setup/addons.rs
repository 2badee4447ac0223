//! The third-party files with which the add-ons of `trireme up` are tested.

use std::{fs, os::unix::fs::symlink, path::Path};

use anyhow::Context as _;

use super::require;
use crate::{
    host, paths,
    run::{command, output},
    tools::{self, Tool},
};

/// The release in `cli/src/up/addons/ingress`.
const GATEWAY_API: &str = "v1.5.1";

/// For the `e2e` suite.
pub(crate) fn e2e() -> anyhow::Result<()> {
    // rsyslog and its libraries are the log shipper of the `node_paths` test.
    ["docker-registry", "rsyslog", "libestr0", "libfastjson4"].into_iter().try_for_each(unpack_package)
}

/// For the `slow` suite.
pub(crate) fn slow() -> anyhow::Result<()> {
    Tool::TILT.ensure()?;
    // Debian's build has no Kubernetes discovery, and conda-forge's reports no version.
    if !paths::cache().join("tools/prometheus/bin/prometheus").exists() {
        tools::conda_install("prometheus", "prometheus=2.34")?;
    }
    tools::PROMETHEUS_ADAPTER.ensure()?;
    // Another vendor's control plane, for the console.
    for (name, package) in [("etcd", "etcd"), ("kube-apiserver", "kubernetes-server")] {
        if !paths::cache().join(format!("tools/{name}/bin/{name}")).exists() {
            tools::conda_install(name, package)?;
        }
    }
    unpack_package("busybox-static")?;
    link_gateway_api_crds()
}

/// Unpacks a Debian package into the cache. Installing it could start a service or replace another package.
fn unpack_package(name: &str) -> anyhow::Result<()> {
    let tools = paths::cache().join("tools");
    if tools.join(name).exists() {
        return Ok(());
    }
    require(host::find("apt-get").is_some(), &format!("needs apt to download {name}"))?;
    println!("setup: unpacking {name} into {}", tools.display());
    fs::create_dir_all(&tools)?;
    let work = tempfile::tempdir_in(&tools)?;
    let script = r#"{ apt-get -qq download "$1" || { apt-get -qq update && apt-get -qq download "$1"; }; } &&
        dpkg-deb --extract ./*.deb root"#;
    output(command("sh").args(["-c", script, "sh", name]).current_dir(&work))?;
    Ok(fs::rename(work.path().join("root"), tools.join(name))?)
}

/// Links to the CRDs in Go's module cache.
fn link_gateway_api_crds() -> anyhow::Result<()> {
    let link = paths::cache().join(format!("tools/gateway-api-{GATEWAY_API}"));
    if link.exists() {
        return Ok(());
    }
    tools::require_go("the Gateway API's CRDs")?;
    let module = format!("sigs.k8s.io/gateway-api@{GATEWAY_API}");
    let download = output(command("go").args(["mod", "download", "-json", &module]).current_dir(std::env::temp_dir()))?;
    let download: serde_json::Value = serde_json::from_str(&download).context("go mod download")?;
    let directory = download["Dir"].as_str().context("go mod download returned no directory")?;
    let _not_dangling = fs::remove_file(&link);
    symlink(Path::new(directory).join("config/crd/standard"), &link).with_context(|| link.display().to_string())
}
