//! `trireme rootless` (internal): the process that RootlessKit starts. The namespaces end when it exits.
//!
//! It does for the agent what systemd does under root, publishes the cluster's ports, and lets the cluster reach the host.

use std::{
    env,
    ffi::OsString,
    fs,
    net::Ipv4Addr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::wait::{WaitPidFlag, WaitStatus, waitpid},
};
use tokio::signal::unix::{SignalKind, signal};
use trireme_lifecycle::supervision;
use trireme_machine::{host::rootless, process::AGENT, state::StateDir, teardown};

use super::{
    READY_FILE, WRITABLE, host_access,
    host_files::{self, Uplink},
    launcher, publish,
};

/// The host's files at which a node has its own. Without `/run/systemd`, nothing inside talks to the host's systemd.
const REPLACED: [&str; 14] = [
    "/etc/cni",
    "/run/cdi",
    "/run/containerd",
    "/run/flannel",
    "/run/mount",
    "/run/netns",
    "/run/runc",
    "/run/systemd",
    "/run/trireme",
    "/run/xtables.lock",
    "/var/lib/cni",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
];
const WAITING_INTERVAL: Duration = Duration::from_millis(100);
const RUNNING_INTERVAL: Duration = Duration::from_secs(1);

/// The command line, which `up` generates.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The canonical path of the state directory.
    directory: PathBuf,
    /// Why no cgroup is delegated.
    #[arg(long)]
    limits_warning: Option<String>,
    /// The first address of the /24 between the host and the namespaces.
    #[arg(long, default_value = "10.0.2.0")]
    uplink: Ipv4Addr,
    /// RootlessKit's command line. With it, this process is the launcher, which stays outside.
    #[arg(last = true)]
    launch: Vec<OsString>,
}

/// Runs as the holder, the first process in a cluster's namespaces, until it gets SIGTERM. With a command to launch, it
/// runs as the launcher instead, which stays outside.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let uplink = Uplink(options.uplink);
    if !options.launch.is_empty() {
        let state = StateDir::existing(&options.directory).context("the state directory is gone")?;
        return launcher::run(&state, uplink, &options.launch);
    }

    // The following steps remove and replace system files, which is safe only in RootlessKit's copies of them.
    ensure!(env::var_os("ROOTLESSKIT_STATE_DIR").is_some(), "only `trireme up` runs this command");
    prepare_files(&options.directory)?;
    let state = StateDir::existing(&options.directory).context("the state directory is gone")?;

    // Every process inside can tell by the mark that it is. containerd finds the link before the real runc, so that
    // this binary can adapt each container's configuration.
    rootless::mark(options.limits_warning.as_deref())?;
    symlink(state.root().join("libexec/trireme-agent"), Path::new(rootless::DIRECTORY).join("runc"))?;
    link_host_files(&host_files::directory(&state))?;

    // A plan from before these namespaces must not start anything.
    state.processes().dismiss_agent()?;

    trireme_machine::runtime()?.block_on(async {
        // `up` waits for this file. The signal handler comes first, so that a stop right afterwards is not missed.
        let mut terminate = signal(SignalKind::terminate())?;
        fs::write(super::scratch(&state).join(READY_FILE), "")?;

        // Only the signal ends this, since the three loops never return.
        tokio::select! {
            _ = terminate.recv() => {}
            () = keep_agent_running(&state) => {}
            () = publish::run(&state) => {}
            () = host_access::run(&state, uplink) => {}
        }
        anyhow::Ok(())
    })?;

    // Every process inside is killed when this one exits, so a cluster that still runs is stopped in order first.
    if state.processes().any_started_here()? {
        teardown::stop(&state)?;
    }
    Ok(())
}

/// Adapts the file system that RootlessKit has set up. It has replaced each [`WRITABLE`] directory, such as `/var/lib`,
/// with a tmpfs that has a symbolic link for each of the host's entries.
fn prepare_files(state_dir: &Path) -> anyhow::Result<()> {
    let none: Option<&str> = None;

    // The cluster's ID follows from its canonical path, so a link on the way to it is replaced with a bind mount.
    if let Some(link) = state_dir.ancestors().find(|path| is_in_writable_directory(path)) {
        let source = link.canonicalize()?;
        fs::remove_file(link).and_then(|()| fs::create_dir(link)).with_context(|| link.display().to_string())?;
        mount(Some(&source), link, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?;
    }

    // Nothing inside the namespaces may follow these links to the host's files and sockets.
    for link in REPLACED.map(Path::new).into_iter().filter(|path| path.is_symlink()) {
        fs::remove_file(link).with_context(|| link.display().to_string())?;
    }

    // Volumes with mount propagation need shared mounts.
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SHARED, none).context("cannot share mounts with Pods")
}

/// Whether a path is an entry of one of the [`WRITABLE`] directories.
fn is_in_writable_directory(path: &Path) -> bool {
    path.parent().is_some_and(|parent| WRITABLE.iter().any(|directory| parent == Path::new(directory)))
}

/// Links `/etc/hosts` and `/etc/resolv.conf` to the files that the launcher keeps current. RootlessKit's own lack the
/// search domains, and do not follow the host's.
fn link_host_files(directory: &Path) -> anyhow::Result<()> {
    for name in host_files::ETC_FILES {
        let link = Path::new("/etc").join(name);
        // RootlessKit 2 mounts them, and earlier releases write them.
        let _not_mounted = umount2(&link, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
        let replaced = fs::remove_file(&link).and_then(|()| symlink(directory.join(name), &link));
        replaced.with_context(|| link.display().to_string())?;
    }
    symlink(directory, rootless::HOST_DIRECTORY).context(rootless::HOST_DIRECTORY)
}

/// Does for the agent what systemd does under root: starts it whenever the cluster should run and it does not. Never
/// returns.
async fn keep_agent_running(state: &StateDir) {
    let processes = state.processes();
    loop {
        // Reap the children that have exited, such as an earlier agent, so that they do not remain as zombies.
        while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status != WaitStatus::StillAlive) {}

        // `up` writes the plan when the cluster should run, and `down` removes it.
        let is_planned = processes.plan_file().exists();
        if is_planned
            && processes.pid(AGENT).is_none()
            && let Err(error) = supervision::spawn_agent(state)
        {
            eprintln!("failed to start the agent: {error:#}");
        }

        // Until there is a plan, a user is waiting for the start, so the checks are more frequent.
        tokio::time::sleep(if is_planned { RUNNING_INTERVAL } else { WAITING_INTERVAL }).await;
    }
}
