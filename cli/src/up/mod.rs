//! Brings this machine up, for the commands `up`, `agent`, `join`, `node` and `container`.
//!
//! `trireme_lifecycle::converge` starts the processes. This module adds what only a start has: the `addons`, the
//! `examples`, the `summary`, the context of a `named` cluster, the namespaces of one `without_root`, and running the
//! agent in the foreground.

pub(crate) mod addons;
mod apply;
pub(crate) mod container;
pub(crate) mod docker_login;
pub(crate) mod examples;
pub(crate) mod named;
pub(crate) mod node_service;
mod service_account;
pub(crate) mod summary;
pub(crate) mod supervise;
pub(crate) mod without_root;

use std::{path::Path, time::Instant};

use anyhow::Context as _;
use trireme_agent::systemd;
use trireme_lifecycle::{
    converge::{Startup, Superseded, Target},
    specification, supervision, worker,
};
use trireme_machine::state::{
    StateDir,
    lock::{self, Lock},
};

use self::{addons::Addons, examples::Examples};
use crate::ui::{screen::Screen, terminal};

/// A control plane that is prepared to start.
pub(crate) struct Launch {
    pub(crate) startup: Startup,
    pub(crate) lock: Lock,
    pub(crate) addons: Addons,
    pub(crate) examples: Examples,
    pub(crate) screen: Screen,
    pub(crate) started: Instant,
}

impl Launch {
    /// Prepares the stored specification.
    fn stored(state: &StateDir) -> anyhow::Result<Self> {
        let started = Instant::now();
        let lock = lock::acquire(state.root())?;
        let target = Target::complete(state, specification::stored(state)?)?;
        // At boot, a cluster without its add-ons is of more use than none.
        let addons = Addons::load(&target, state.cluster()?.as_ref()).unwrap_or_else(|error| {
            eprintln!("warning: not applying the add-ons: {}", terminal::sanitize(&format!("{error:#}")));
            Addons::default()
        });
        let screen = announce(state);
        let startup = target.prepare(state, &screen.progress(), |cluster| addons.check(state, cluster))?;
        Ok(Self { startup, lock, addons, examples: Examples::default(), screen, started })
    }

    /// Starts the agent in the background, and waits for the cluster.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        self.startup.submit()?;
        self.wait()
    }

    fn wait(&self) -> anyhow::Result<()> {
        self.startup.wait(async |api, started| {
            self.addons.apply(api, &self.startup.cluster, &self.startup.progress).await?;
            self.addons.wait(api, &self.startup, started).await?;
            service_account::wait(api, &self.startup, started).await;
            self.examples.apply(api, &self.startup, started).await
        })?;
        self.screen.clear();
        summary::print(&self.startup, self.started.elapsed())
    }

    /// The rest of the cluster is of more use than none, so a failure does not stop it.
    fn wait_in_foreground(mut self) -> anyhow::Result<()> {
        let mut result = self.wait();
        systemd::notify("READY=1");
        while let Err(error) = result {
            eprintln!("warning: {}", terminal::sanitize(&format!("{error:#}")));
            drop(self.lock);
            self.lock = loop {
                match self.startup.resubmit() {
                    Ok(Some(lock)) => break lock,
                    Ok(None) => return Ok(()),
                    Err(error) => eprintln!("warning: {}", terminal::sanitize(&format!("{error:#}"))),
                }
            };
            result = self.wait();
        }
        Ok(())
    }
}

/// Opens the display of a start.
pub(crate) fn announce(state: &StateDir) -> Screen {
    let screen = Screen::spinner();
    screen.progress().line(&format!("Starting the cluster in {}", state.root().display()));
    screen
}

/// Runs the control plane of `directory` in this process, until SIGTERM or SIGINT.
pub(crate) fn serve(directory: &Path, launch: anyhow::Result<Launch>) -> anyhow::Result<()> {
    let launch = match launch {
        Ok(launch) => launch,
        Err(error) => return supervise::resume(directory, error).or_else(stay_stopped),
    };
    let state = launch.startup.state.clone();
    state.processes().dismiss_agent()?;
    trireme_machine::host::virtual_addresses::release_previous_addresses(
        &launch.startup.previous_plan().agent,
        &launch.startup.plan().agent,
    )?;
    launch.startup.submit()?;
    supervise::serve(&state, move || launch.wait_in_foreground())
}

/// Like [`serve`], with the stored specification.
pub(crate) fn serve_stored(state: &StateDir) -> anyhow::Result<()> {
    serve(state.root(), Launch::stored(state))
}

/// systemd would start a superseded machine again every second if this were a failure.
fn stay_stopped(error: anyhow::Error) -> anyhow::Result<()> {
    if !error.is::<Superseded>() || std::env::var_os("NOTIFY_SOCKET").is_none() {
        return Err(error);
    }
    eprintln!("trireme: {}", terminal::sanitize(&error.to_string()));
    systemd::notify("READY=1\nSTATUS=superseded by a newer generation; see `trireme status`");
    Ok(())
}

/// Runs a joined node until SIGTERM or SIGINT.
pub(crate) fn serve_worker(state: &StateDir) -> anyhow::Result<()> {
    let _lock = lock::try_acquire(state.root())?.context("this node is already running")?;
    let processes = state.processes();
    if let Err(error) = node_service::upgrade(state) {
        eprintln!("warning: failed to update {}: {error:#}", node_service::UNIT);
    }
    match worker::plan_start(state).and_then(|(plan, prepare)| supervision::submit_node(&processes, plan, prepare)) {
        Ok(prepare) => supervise::serve(state, prepare),
        Err(error) => supervise::resume(state.root(), error),
    }
}
