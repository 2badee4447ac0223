//! The links through which the `trireme` binary runs as one of its services.

use std::{
    env, fs,
    os::unix::{fs::symlink, process::CommandExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use crate::binaries;

/// The names under which the binary runs a service.
pub const SERVICES: &[&str] = &[
    "trireme-agent",
    "trireme-apiserver",
    "trireme-cloud-controller",
    "trireme-console",
    "trireme-controllers",
    "trireme-dns",
    "trireme-kubelet",
    "trireme-local-path",
    "trireme-metrics-server",
    "trireme-network",
    "trireme-proxy",
    "trireme-recorder",
    "trireme-scheduler",
    "trireme-simulator",
    "trireme-store",
];

/// Links each service's name to this binary, in `root/libexec`. A process that is started through a link has the
/// service's name in `ps` and `top`.
pub fn link(root: &Path) -> anyhow::Result<()> {
    let (directory, binary) = (std::path::absolute(root)?.join("libexec"), current_binary()?);
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    for link in SERVICES.iter().map(|name| directory.join(name)) {
        if !fs::read_link(&link).is_ok_and(|target| target == binary) {
            // The agent may be starting the service right now.
            let new = link.with_extension("new");
            let _absent = fs::remove_file(&new);
            symlink(&binary, &new)
                .and_then(|()| fs::rename(&new, &link))
                .with_context(|| link.display().to_string())?;
        }
    }
    Ok(())
}

/// Runs a service to completion. It needs no links, so it works when the state directory or the binary is gone.
pub fn run(service: &str, arguments: &[String]) -> anyhow::Result<()> {
    let output = binaries::command("/proc/self/exe").arg0(service).args(arguments).output();
    let output = output.with_context(|| format!("failed to run {service}"))?;
    ensure!(output.status.success(), "{service} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// The path of the running binary, even if an upgrade has replaced that file.
pub fn current_binary() -> anyhow::Result<PathBuf> {
    let path = env::current_exe().context("failed to locate the trireme binary")?;
    Ok(path.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map_or_else(|| path.clone(), PathBuf::from))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_component_is_linked_or_installed() {
        for name in trireme_cluster::COMPONENTS.iter().map(|component| component.name) {
            let is_linked = super::SERVICES.iter().any(|binary| *binary == format!("trireme-{name}"));
            assert_eq!(is_linked, !matches!(name, "nats" | "containerd" | "relay"), "{name}");
        }
    }
}
