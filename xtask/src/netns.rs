//! Isolates clusters under test from the host's network.

use anyhow::Context as _;

use crate::{
    host,
    run::{command, run},
    setup,
};

/// A node needs an address and a default route. Both ends of this link are inside the namespace, so the route leads
/// nowhere.
const IP_COMMANDS: [&str; 6] = [
    "link set lo up",
    "link add eth0 type veth peer name unplugged",
    "address add 198.51.100.2/24 dev eth0",
    "link set unplugged up",
    "link set eth0 up",
    "route add default via 198.51.100.1",
];

/// Installs what [`isolated`] needs.
pub(crate) fn prepare() -> anyhow::Result<()> {
    if host::is_root() { setup::binaries(&[("ip", "iproute2")]) } else { Ok(()) }
}

/// Runs `work`, and every process that it starts, in a new network namespace with no route out. Download everything
/// first.
///
/// Without the privilege to create a namespace no node can start either, and `work` uses the host's loopback interface.
pub(crate) fn isolated<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let inside = || {
        if unshare().context("failed to create a network namespace")? {
            IP_COMMANDS.iter().try_for_each(|arguments| run(command("ip").args(arguments.split(' '))))?;
        }
        work()
    };
    std::thread::scope(|scope| crate::run::join(scope.spawn(inside)))
}

/// Moves the calling thread into a new namespace. Returns false if that is not permitted.
#[cfg(target_os = "linux")]
fn unshare() -> std::io::Result<bool> {
    match nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET) {
        Ok(()) => Ok(true),
        Err(nix::Error::EPERM) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn unshare() -> std::io::Result<bool> {
    Ok(false)
}
