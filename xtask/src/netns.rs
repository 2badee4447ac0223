//! Isolates clusters under test from the host's network.

use anyhow::Context as _;

use crate::{
    conformance::container,
    host, paths,
    run::{command, run},
    setup,
};

/// Installs what [`isolated`] needs.
pub(crate) fn prepare() -> anyhow::Result<()> {
    if host::is_root() { setup::binaries(&[("ip", "iproute2")]) } else { Ok(()) }
}

/// Runs `work`, and every process that it starts, in a new network namespace with no route out, and with private
/// mounts. Download everything first.
///
/// Without `ip` or the privilege to create a namespace no node can start either, and `work` uses the host's loopback
/// interface.
pub(crate) fn isolated<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    // The container is isolated already, and its tests must find the cluster in the namespaces of PID 1.
    if container::is_inside() || host::find("ip").is_none() {
        return work();
    }
    let inside = || {
        if unshare().context("failed to create a network namespace")? {
            run(command(paths::root().join(".config/isolate.sh")).args(["--entered", "true"]))?;
        }
        work()
    };
    std::thread::scope(|scope| crate::run::join(scope.spawn(inside)))
}

/// Moves the calling thread into new namespaces. Returns false if that is not permitted.
#[cfg(target_os = "linux")]
fn unshare() -> std::io::Result<bool> {
    use nix::sched::CloneFlags;

    match nix::sched::unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS) {
        Ok(()) => Ok(true),
        Err(nix::Error::EPERM) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn unshare() -> std::io::Result<bool> {
    Ok(false)
}
