//! Hands the plan to the agent, waits until the machine is ready, and imports images.

use std::{cell::Cell, net::Ipv4Addr, path::PathBuf, time::Duration};

use anyhow::ensure;
use serde_json::json;
use trireme_cluster::{Component, Plan, Process, Spec, failover::Server};
use trireme_machine::{
    images,
    process::{AGENT, probe},
    state::{
        LocalCluster, StateDir,
        generation::Generation,
        lock::{self, Lock},
    },
};

use super::{
    Selection,
    aggregated_api::{METRICS_SERVER, RECORDER},
    planning::Planned,
    store_data,
};
use crate::{
    Progress,
    admin::AdminClient,
    membership::{forget, registry, store::Store},
    ready, specification, supervision,
};

/// The timeout for a service to become ready.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a new store member may take to catch up.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A machine that is prepared to start. Its user holds the state directory's lock.
pub struct Startup {
    /// Its state directory.
    pub state: StateDir,
    /// Its specification.
    pub spec: Spec,
    /// The components that start.
    pub selection: Selection,
    /// Its nodes, and its place in the control plane.
    pub cluster: LocalCluster,
    /// Where the steps are reported.
    pub progress: Progress,
    pub(crate) planned: Planned,
    pub(crate) archives: Vec<PathBuf>,
    /// The revision of the plan that was submitted last.
    pub(super) revision: Cell<u32>,
    /// Released once the processes run.
    pub(super) host_lock: Cell<Option<Lock>>,
}

impl Startup {
    /// The plan of the selected components.
    pub fn plan(&self) -> &Plan {
        &self.planned.plan
    }

    /// The plan that was running.
    pub fn previous_plan(&self) -> &Plan {
        &self.planned.previous
    }

    /// The API server's URL on this host.
    pub fn server(&self) -> &str {
        &self.planned.server
    }

    /// Whether every component starts, on at least one node.
    pub fn is_full_cluster(&self) -> bool {
        self.selection.is_complete && (!self.cluster.nodes.is_empty() || self.spec.simulated_nodes > 0)
    }

    /// Submits the plan, and waits for the machine.
    pub(crate) fn apply(&self) -> anyhow::Result<()> {
        self.submit()?;
        self.wait(async |_, _| Ok(()))
    }

    /// Stores the plan for the agent.
    pub fn submit(&self) -> anyhow::Result<()> {
        let processes = self.state.processes();
        for process in &self.planned.plan.processes {
            if let Some(reason) = processes.drift(process) {
                self.progress.result(&format!("{}: restarted, {reason}", process.name))?;
            }
        }
        self.revision.set(processes.submit(self.complete_plan())?);
        if self.selection.is_complete {
            specification::record_planned(&self.state, &self.spec)?;
        }
        self.planned.plan.processes.iter().try_for_each(|process| processes.release(&process.name))
    }

    /// Submits the plan without restarting one process, and waits for the others.
    pub(crate) fn restart_all_but(&self, name: &str) -> anyhow::Result<()> {
        let mut plan = self.complete_plan();
        plan.processes.iter_mut().for_each(|process| process.is_retained |= process.name == name);
        supervision::wait_until_applied(&self.state, self.state.processes().submit(plan)?)?;
        let apiserver = Vec::from_iter(self.planned.plan.processes.iter().filter(|p| p.name == "apiserver"));
        trireme_machine::runtime()?.block_on(self.wait_for_processes(&apiserver, &[]))
    }

    /// The plan, with the running processes that were not selected.
    fn complete_plan(&self) -> Plan {
        let Planned { plan, previous, obsolete, .. } = &self.planned;
        let mut plan = plan.clone();
        store_data::guard(&self.state, &self.spec, &mut plan.processes);
        plan.retain_from(previous.clone(), |name| !obsolete.iter().any(|obsolete| obsolete == name));
        plan
    }

    /// Waits for the submitted plan, and starts the agent unless it is running. `last_step` gets the names of the processes
    /// that must not exit meanwhile.
    pub fn wait(&self, last_step: impl AsyncFnOnce(&AdminClient, &[&str]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let Self { state, cluster, selection, .. } = self;
        let processes = state.processes();
        supervision::wait_until_applied(state, self.revision.get())?;
        self.host_lock.take();
        processes.stop(&self.planned.obsolete)?;
        let (optional, required): (Vec<_>, Vec<_>) =
            self.planned.plan.processes.iter().partition(|process| is_optional(process));
        let names: Vec<&str> =
            [AGENT].into_iter().chain(required.iter().map(|process| process.name.as_str())).collect();

        trireme_machine::runtime()?.block_on(async {
            let ready = self.wait_for_processes(&required, &names).await;
            ready.and(self.protect_store())?;
            self.import_images()?;
            let api = AdminClient::open(state)?;
            if selection.has("kubelet") && selection.has("apiserver") {
                for (_, name) in &self.planned.nodes {
                    let check = async || {
                        ready::check_node(&api.get(&format!("/api/v1/nodes/{name}")).await?, &self.spec.components)
                    };
                    self.progress
                        .step_async(name, ready::poll_until(name, &names, &processes, READY_TIMEOUT, check))
                        .await?;
                }
            }
            if selection.has("apiserver") {
                self.register(&api, &names).await?;
            }
            let mut available = names.clone();
            for process in optional {
                match self.wait_for_processes(&[process], &[&process.name]).await {
                    Ok(()) => available.push(&process.name),
                    Err(error) => self.progress.warn(format_args!("continuing without it: {error:#}")),
                }
            }
            for server in [METRICS_SERVER, RECORDER].iter().filter(|_| selection.has("apiserver")) {
                server.wait_or_clean_up(&api, &available, &processes, &self.progress).await?;
            }
            last_step(&api, &names).await
        })?;
        ready::ensure_running(&names, &processes)?;
        if self.is_full_cluster() && !cluster.was_up {
            let mut cluster = cluster.clone();
            cluster.was_up = true;
            state.write_cluster(&cluster)?;
        }
        Ok(())
    }

    /// Prepares to repeat a failed [`Self::wait`], once the processes are ready. The caller has released the state directory's
    /// lock, and gets it back unless another `up` has taken over by then.
    pub fn resubmit(&self) -> anyhow::Result<Option<Lock>> {
        self.host_lock.take();
        let processes = self.state.processes();
        std::thread::sleep(RETRY_DELAY);
        let is_superseded = || processes.status().is_some_and(|status| status.revision != self.revision.get());
        let runtime = trireme_machine::runtime()?;
        let required = self.planned.plan.processes.iter().filter(|process| !is_optional(process));
        while !is_superseded()
            && required.clone().any(|process| runtime.block_on(probe::check(&process.ready)).is_err())
        {
            std::thread::sleep(RETRY_DELAY);
        }
        let lock = lock::acquire(self.state.root())?;
        if is_superseded() || processes.plan().is_none() {
            return Ok(None);
        }
        // Under a new revision, the earlier failures do not count.
        self.revision.set(processes.submit(self.complete_plan())?);
        Ok(Some(lock))
    }

    async fn wait_for_processes(&self, wanted: &[&Process], started: &[&str]) -> anyhow::Result<()> {
        let processes = self.state.processes();
        for process in wanted {
            self.progress.step_async(&process.name, ready::wait(process, started, &processes, READY_TIMEOUT)).await?;
        }
        Ok(())
    }

    /// From now on, neither `up` nor the agent starts a new store in place of this one.
    fn protect_store(&self) -> anyhow::Result<()> {
        store_data::record(&self.state, &self.spec, self.cluster.store_members)?;
        let (processes, plan) = (self.state.processes(), self.complete_plan());
        if processes.plan().is_some_and(|submitted| submitted.processes != plan.processes) {
            self.revision.set(processes.submit(plan)?);
        }
        Ok(())
    }

    /// Labels the nodes with their zone, and tells the other machines of this one once its store member votes.
    async fn register(&self, api: &AdminClient, started: &[&str]) -> anyhow::Result<()> {
        let Self { state, spec, .. } = self;
        // A kubelet sets its labels only on a new Node.
        let labels = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": spec.zone}}});
        let fixed = self.planned.nodes.iter().filter(|(n, _)| !self.cluster.pooled.contains_key(n));
        for (_, name) in fixed.filter(|_| spec.zone.is_some() && self.selection.has("kubelet")) {
            api.merge(&format!("/api/v1/nodes/{name}"), &labels).await?;
        }
        if spec.zone.is_some() && self.selection.has("simulator") {
            for number in 1..=spec.simulated_nodes {
                api.merge(&format!("/api/v1/nodes/node-{number}"), &labels).await?;
            }
        }
        // `why` would report an expired Lease as a proxy that has failed.
        for (_, name) in self.planned.nodes.iter().filter(|_| spec.is_disabled("proxy")) {
            api.delete(&format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/trireme-proxy-{name}"))
                .await?;
        }
        let generation = state.history()?.generation;
        let Some(member) = &self.cluster.member else {
            // A restored cluster has the original's machines.
            return if generation == Generation::default() { Ok(()) } else { forget::others(api, &self.cluster).await };
        };
        let server = Server {
            address: member.address,
            port: state.port("apiserver")?,
            resources_port: state.port("resources")?,
            zone: spec.zone.clone(),
        };
        let store = Store::of_machine(state, Ipv4Addr::LOCALHOST)?;
        let check = async || {
            ensure!(!store.is_learner().await?, "its store member has not caught up");
            registry::register(api, &member.name, &server, &generation).await
        };
        let (name, processes) = ("membership of the control plane", state.processes());
        self.progress.step_async(name, ready::poll_until(name, started, &processes, MEMBERSHIP_TIMEOUT, check)).await
    }

    fn import_images(&self) -> anyhow::Result<()> {
        if !self.selection.has("containerd") || self.cluster.nodes.is_empty() {
            return Ok(());
        }
        let loaded = images::LoadedImages::new(self.state.root());
        let catalog = images::Catalog::open(&loaded, &self.archives)?;
        for (n, name) in &self.planned.nodes {
            let (directory, socket) = (self.state.node_dir(*n), self.state.socket(*n));
            let imported = catalog.import(&directory, &socket).and_then(|()| loaded.sync(&directory, &socket));
            self.progress.step(&format!("images of {name}"), imported)?;
        }
        Ok(())
    }
}

pub(crate) fn is_optional(process: &Process) -> bool {
    Component::of(&process.name).is_some_and(|component| component.is_optional)
}
