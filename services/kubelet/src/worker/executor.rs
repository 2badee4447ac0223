//! Executes a plan: sets up the sandbox, volumes and containers, and applies backoff.

use super::sync::Next;
use super::tracker::{Failures, read_pod_state};
use crate::blocking;
use crate::containers::sandbox::{self, Sandbox};
use crate::containers::{kill, restart_all, start};
use crate::cri::state::{PodState, Stage};
use crate::error::{Error, Result};
use crate::host::Host;
use crate::model::backoff::{Backoffs, go_duration};
use crate::model::failure::{StartError, StartFailure};
use crate::model::view::{self, Role, spec};
use crate::pod::images::Pulls;
use crate::pod::plan::Plan;
use crate::pod::spec::{dns, env};
use crate::volumes::Volumes;
use crate::volumes::image_volumes;
use crate::waits::{self, Blocker, Reason};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Mutex;

/// The interval between back-off events of one container.
const BACKOFF_EVENT_INTERVAL: Duration = Duration::from_secs(10);

/// Added to a backoff, so that the next sync finds it over.
const BACKOFF_MARGIN: Duration = Duration::from_millis(20);

/// What containers need in order to start.
pub(super) struct Prepared {
    sandbox: Sandbox,
    volumes: Volumes,
}

/// Executes the plans of one Pod, and remembers its failures and backoffs.
pub(super) struct Executor {
    host: Arc<Host>,
    restart_backoffs: Backoffs,
    pulls: Pulls,
    /// Locked during `StartContainer`. If that call is cancelled, the runtime records a failed start with exit code
    /// 128.
    pub(super) start_lock: Arc<Mutex<()>>,
    pub(super) failures: Failures,
    /// When each container's last back-off event was recorded.
    backoff_events: HashMap<String, Instant>,
}

impl Executor {
    pub(super) fn new(host: Arc<Host>) -> Self {
        Self {
            restart_backoffs: Backoffs::with_cap(host.config.max_restart_backoff),
            host,
            pulls: Pulls::default(),
            start_lock: Arc::default(),
            failures: Failures::new(),
            backoff_events: HashMap::new(),
        }
    }

    pub(super) fn forget_failures(&mut self, state: &PodState) {
        self.failures.retain(|name, _| state.latest(name).is_none_or(|run| run.stage != Stage::Running));
    }

    /// Removes the containers that are in backoff from a plan.
    pub(super) fn apply_backoff(&mut self, pod: &Pod, state: &PodState, plan: &mut Plan, next: &mut Next) {
        plan.start.retain(|index| !self.defer_if_in_backoff(pod, &spec(pod).containers[*index], state, next));
        plan.start_init
            .retain(|index| !self.defer_if_in_backoff(pod, &view::init_containers(pod)[*index], state, next));
    }

    /// If a container must not start yet, records why, schedules a sync for when it may, and returns true.
    fn defer_if_in_backoff(&mut self, pod: &Pod, container: &Container, state: &PodState, next: &mut Next) -> bool {
        // A container that must be killed first is checked after it has exited.
        if state.latest(&container.name).is_some_and(|run| run.stage == Stage::Running) {
            return false;
        }

        let Some(StartError { failure, retry }) = self.check_backoff(pod, container, state) else { return false };
        self.failures.insert(container.name.clone(), failure);
        next.requeue_within(retry + BACKOFF_MARGIN);
        true
    }

    /// Executes the first half of a plan: stops containers, and makes sure that the Pod has its sandbox and volumes.
    /// Returns `None` if no container is to be started afterwards. `state` is kept current.
    pub(super) async fn prepare(
        &mut self,
        pod: &Arc<Pod>,
        plan: &mut Plan,
        state: &mut PodState,
        next: &mut Next,
    ) -> Result<Option<Prepared>> {
        let host = self.host.clone();

        // A restart rule restarts all containers. They are removed here, and the next sync starts them from the beginning.
        if !plan.remove.is_empty() {
            self.failures.clear();
            next.requeue_within(Duration::ZERO);
            restart_all::kill_and_remove(&host, pod, state, &plan.remove).await?;
            return Ok(None);
        }

        // Everything that runs is stopped, either for good or because the Pod needs a new sandbox.
        if plan.kill_pod {
            if plan.create_sandbox.is_some() && !state.sandboxes.is_empty() {
                let message = "Pod sandbox changed, it will be killed and re-created.";
                host.api.events.pod(pod, None, false, "SandboxChanged", message.into());
            }
            kill::pod(&host, pod, state, None).await?;
            if plan.create_sandbox.is_none() {
                return Ok(None);
            }
        }

        // Single containers are killed, for example after a failed liveness probe. Only once they have exited can
        // their backoff be checked, which may take their restart out of the plan.
        if !plan.kill.is_empty() {
            let ip = state.ips().first().cloned().unwrap_or_default();
            for to_kill in &plan.kill {
                let Some(run) = state.containers.iter().find(|run| run.id == to_kill.id) else { continue };
                kill::container(&host, pod, run, &ip, Some(to_kill.message.clone()), to_kill.reason, None).await?;
            }
            *state = read_pod_state(&host, pod).await?;
            self.apply_backoff(pod, state, plan, next);
        }

        if plan.start.is_empty() && plan.start_init.is_empty() && plan.start_ephemeral.is_empty() {
            return Ok(None);
        }

        let prepared = match plan.create_sandbox {
            Some(attempt) => {
                let prepared = self.create_sandbox(pod, attempt).await?;
                *state = read_pod_state(&host, pod).await?;
                prepared
            }
            None => self.reuse_sandbox(pod, plan, state).await?,
        };

        // The Pod's `/etc/hosts` has its addresses, which only the sandbox knows.
        self.write_hosts(pod, &prepared.sandbox.ips).await?;
        Ok(Some(prepared))
    }

    /// Gathers what containers need in order to start in the Pod's existing sandbox.
    async fn reuse_sandbox(&self, pod: &Arc<Pod>, plan: &Plan, state: &PodState) -> Result<Prepared> {
        let host = &self.host;

        // The sandbox may be older than the checkpoint that records the Pod's prepared claims.
        if !host.has_prepared_claims(pod) {
            sandbox::prepare_claims(host, pod).await?;
        }

        // Unlike a new sandbox, each container needs only the volumes that it mounts.
        let volumes = host.volume_manager.wait_for_available(pod).await?;

        let id = plan.sandbox_id.clone().unwrap_or_default();
        let attempt = state.sandboxes.first().map(|sandbox| sandbox.attempt).unwrap_or_default();
        let config = sandbox::config(host, pod, attempt).await?;
        Ok(Prepared { sandbox: Sandbox { config, ips: state.ips().to_vec(), id }, volumes })
    }

    /// The second half of a plan. A container that fails to start is recorded in `failures`.
    pub(super) async fn start_containers(
        &mut self,
        pod: &Pod,
        plan: &Plan,
        Prepared { sandbox, volumes }: Prepared,
        state: &PodState,
        next: &mut Next,
    ) {
        let ephemeral = view::ephemeral_containers(pod);
        for index in &plan.start_ephemeral {
            self.start(pod, (Role::Ephemeral, &ephemeral[*index]), &sandbox, state, &volumes, next).await;
        }

        for index in &plan.start_init {
            let container = &view::init_containers(pod)[*index];
            let started = self.start(pod, (Role::Init, container), &sandbox, state, &volumes, next).await;
            // Later init containers wait for this one; sidecars restart on their own.
            if !started && !view::is_sidecar(container) {
                return;
            }
        }

        // A regular container that fails to start does not hold the others back.
        for index in &plan.start {
            let container = &spec(pod).containers[*index];
            self.start(pod, (Role::Regular, container), &sandbox, state, &volumes, next).await;
        }
    }

    /// Starts a container, and returns whether that succeeded.
    async fn start(
        &mut self,
        pod: &Pod,
        (role, container): (Role, &Container),
        sandbox: &Sandbox,
        state: &PodState,
        volumes: &Volumes,
        next: &mut Next,
    ) -> bool {
        // This is a restart, which counts towards the backoff before the next one.
        if let Some(exited_at) = last_exit(container, state) {
            self.restart_backoffs.next(&backoff_key(container), exited_at);
        }

        let Self { host, pulls, start_lock, .. } = self;
        match start::start(host, pod, (role, container), sandbox, state, volumes, pulls, start_lock).await {
            Ok(()) => {
                self.failures.remove(&container.name);
                true
            }
            Err(StartError { failure, retry }) => {
                self.failures.insert(container.name.clone(), failure);
                next.requeue_within(retry + BACKOFF_MARGIN);
                false
            }
        }
    }

    /// The error to report while a container is in restart or pull backoff.
    fn check_backoff(&mut self, pod: &Pod, container: &Container, state: &PodState) -> Option<StartError> {
        let now = Timestamp::now();
        let is_reported =
            self.backoff_events.get(&container.name).is_some_and(|at| at.elapsed() < BACKOFF_EVENT_INTERVAL);
        let error = self.check_backoff_at(pod, container, state, now, is_reported)?;
        if !is_reported {
            self.backoff_events.insert(container.name.clone(), Instant::now());
        }
        Some(error)
    }

    fn check_backoff_at(
        &self,
        pod: &Pod,
        container: &Container,
        state: &PodState,
        now: Timestamp,
        is_reported: bool,
    ) -> Option<StartError> {
        if let Some(exited_at) = last_exit(container, state)
            && let Err(backoff) = self.restart_backoffs.check(&backoff_key(container), exited_at, now)
        {
            let pod_name = view::formatted(pod);
            if !is_reported {
                let event = format!("Back-off restarting failed container {} in pod {pod_name}", container.name);
                self.host.api.events.pod(pod, Some(&container.name), true, "BackOff", event);
            }
            let delay = go_duration(backoff.pause);
            let message = format!("back-off {delay} restarting failed container={} pod={pod_name}", container.name);
            let failure = StartFailure { reason: "CrashLoopBackOff".into(), message };
            return Some(StartError { failure, retry: backoff.left });
        }
        let volume_images = image_volumes::images_to_pull(pod, container);
        volume_images
            .iter()
            .chain([container])
            .find_map(|image| self.host.puller.check_backoff(pod, image, &self.pulls, is_reported))
    }

    /// Creates the Pod's cgroup, and then its sandbox once all volumes are ready.
    async fn create_sandbox(&self, pod: &Arc<Pod>, attempt: u32) -> Result<Prepared> {
        let host = &self.host;

        let task_host = host.clone();
        let task_pod = pod.clone();
        blocking::run(move || task_host.cgroups.ensure_pod_cgroup(&task_pod)).await?;

        let sandbox = async {
            let volumes = wait_on_failure(Reason::Volume, host.volume_manager.require_all(pod)).await?;
            let sandbox = wait_on_failure(Reason::Sandbox, sandbox::create(host, pod, attempt)).await?;
            Ok::<_, Error>(Prepared { sandbox, volumes })
        };

        // The sources of environment variables are fetched meanwhile, so that the containers need not wait for them.
        let environment = async {
            env::prefetch(pod, &*host.api.objects).await;
            Ok(())
        };

        let (prepared, ()) = tokio::try_join!(sandbox, environment)?;
        Ok(prepared)
    }

    async fn write_hosts(&self, pod: &Arc<Pod>, ips: &[String]) -> Result<()> {
        let (hostname, domain) = self.host.resolver.hostname(pod)?;
        let (root, pod, ips) = (self.host.volumes.clone(), pod.clone(), ips.to_vec());
        blocking::run(move || {
            root.make_pod_dirs(view::uid(&pod))?;
            dns::write_hosts(&root.hosts_file(view::uid(&pod)), &pod, &ips, &hostname, &domain)
        })
        .await
    }
}

/// Runs a step, whose failure blocks the Pod until a retry succeeds.
async fn wait_on_failure<T>(reason: Reason, step: impl Future<Output = Result<T>>) -> Result<T> {
    let started = SystemTime::now();
    let result = Box::pin(step).await;
    match &result {
        // Creating the sandbox is the runtime's work, and no longer a wait.
        Ok(_) if reason == Reason::Sandbox => waits::resolve(reason, started),
        Ok(_) => waits::resolve(reason, SystemTime::now()),
        Err(error) => waits::block(Blocker::of_pod(reason, error.to_string()), started),
    }
    result
}

/// When the container last exited.
fn last_exit(container: &Container, state: &PodState) -> Option<Timestamp> {
    let exited = state.containers.iter().find(|run| run.name == container.name && run.stage == Stage::Exited)?;
    Timestamp::from_nanosecond(i128::from(exited.finished_at)).ok()
}

fn backoff_key(container: &Container) -> String {
    format!("{}_{:x}", container.name, crate::cri::names::container_hash(container))
}
