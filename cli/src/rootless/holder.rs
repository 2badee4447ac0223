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

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let uplink = Uplink(options.uplink);
    if !options.launch.is_empty() {
        let state = StateDir::existing(&options.directory).context("the state directory is gone")?;
        return launcher::run(&state, uplink, &options.launch);
    }

    ensure!(env::var_os("ROOTLESSKIT_STATE_DIR").is_some(), "only `trireme up` runs this command");
    prepare_files(&options.directory)?;
    let state = StateDir::existing(&options.directory).context("the state directory is gone")?;
    rootless::mark(options.limits_warning.as_deref())?;
    symlink(state.root().join("libexec/trireme-agent"), Path::new(rootless::DIRECTORY).join("runc"))?;
    link_host_files(&host_files::directory(&state))?;

    // A plan from before these namespaces must not start anything.
    state.processes().dismiss_agent()?;
    trireme_machine::runtime()?.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        fs::write(super::scratch(&state).join(READY_FILE), "")?;
        tokio::select! {
            _ = terminate.recv() => {}
            () = keep_agent_running(&state) => {}
            () = publish::run(&state) => {}
            () = host_access::run(&state, uplink) => {}
        }
        anyhow::Ok(())
    })?;
    if state.processes().any_started_here()? { teardown::stop(&state).map(drop) } else { Ok(()) }
}

fn prepare_files(state_dir: &Path) -> anyhow::Result<()> {
    let none: Option<&str> = None;
    // The cluster's ID follows from its canonical path, so that must not lead through one of RootlessKit's links.
    let is_copied =
        |path: &&Path| path.parent().is_some_and(|parent| WRITABLE.iter().any(|it| parent == Path::new(it)));
    if let Some(link) = state_dir.ancestors().find(is_copied) {
        let source = link.canonicalize()?;
        fs::remove_file(link).and_then(|()| fs::create_dir(link)).with_context(|| link.display().to_string())?;
        mount(Some(&source), link, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?;
    }
    for link in REPLACED.map(Path::new).into_iter().filter(|path| path.is_symlink()) {
        fs::remove_file(link).with_context(|| link.display().to_string())?;
    }
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SHARED, none).context("cannot share mounts with Pods")
}

/// RootlessKit's own files lack the search domains, and do not follow the host's.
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

async fn keep_agent_running(state: &StateDir) {
    let processes = state.processes();
    loop {
        while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status != WaitStatus::StillAlive) {}
        let is_planned = processes.plan_file().exists();
        if is_planned
            && processes.pid(AGENT).is_none()
            && let Err(error) = supervision::spawn_agent(state)
        {
            eprintln!("failed to start the agent: {error:#}");
        }
        tokio::time::sleep(if is_planned { RUNNING_INTERVAL } else { WAITING_INTERVAL }).await;
    }
}
