//! The bootstrap controllers, which maintain the objects that the API server itself is responsible for.
//!
//! Each [`BootstrapController`] is idempotent, so all replicas run all of them. It runs as a supervised task: once the
//! watch cache has synced, then periodically, and soon after a failure. Its health check passes after the first
//! success, or after the first attempt where upstream's does not wait.

pub(crate) mod api_services;
pub(crate) mod authentication_config;
pub(crate) mod availability;
pub(crate) mod definitions;
pub(crate) mod ensure;
pub(crate) mod flow_control;
pub(crate) mod identity;
pub(crate) mod kubernetes_service;
pub(crate) mod namespaces;
pub(crate) mod priority_classes;
pub(crate) mod remote_documents;
pub(crate) mod repair;
pub(crate) mod roles;
pub(crate) mod service_cidr;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio_util::sync::CancellationToken;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;
use trireme_service::Backoff;
use trireme_service::health::{Flag, Health, Scope};
use trireme_service::tasks::Tasks;

use crate::aggregation::Aggregation;
use crate::allocator::Allocator;
use crate::cache::Cache;
use crate::checks;
use crate::config::Config;
use crate::error::Error;
use crate::required_kinds;
use crate::types::Objects;

/// The initial retry delay of a failed controller. It doubles up to the controller's interval.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(200);

/// A controller that the API server runs itself to maintain built-in state.
#[async_trait]
pub(crate) trait BootstrapController: Send + Sync {
    /// The name of its health check, which matches upstream's post-start hook.
    fn health_check_name(&self) -> &'static str;

    /// The names of all its health checks. It may do the work of several of upstream's hooks, and reports for each.
    fn health_check_names(&self) -> Vec<&'static str> {
        vec![self.health_check_name()]
    }

    /// The interval between runs.
    fn interval(&self) -> Duration;

    /// The kind whose changes trigger an immediate run, if any.
    fn watched_kind(&self) -> Option<&Kind> {
        None
    }

    /// Whether readiness waits for its first successful run.
    fn blocks_readiness(&self) -> bool {
        true
    }

    /// Reconciles once.
    async fn run(&self) -> Result<(), Status>;
}

/// The dependencies shared by the bootstrap controllers.
#[derive(Clone)]
pub(crate) struct ControllerContext {
    /// Reads and writes objects.
    pub(crate) objects: Arc<dyn Objects>,
    /// The kinds.
    pub(crate) registry: Arc<Registry>,
    /// The flags.
    pub(crate) config: Arc<Config>,
    /// This replica's advertised address.
    pub(crate) advertise_address: std::net::IpAddr,
    /// The HTTPS port.
    pub(crate) port: u16,
    /// The watch cache.
    pub(crate) cache: Cache,
    /// The aggregated API servers.
    pub(crate) aggregation: Aggregation,
    /// Whether this is a fork that runs controllers.
    pub(crate) is_live_fork: bool,
    /// Cancelled when shutdown is requested. The server and its controllers may keep running for a while.
    pub(crate) shutdown_requested: CancellationToken,
}

impl ControllerContext {
    /// Looks up a kind that a controller needs.
    pub(crate) fn kind(&self, group: &str, plural: &str) -> Result<Arc<Kind>, Error> {
        required_kinds::kind(&self.registry, group, plural)
    }
}

/// Starts all bootstrap controllers. `on_success` is called after each successful run.
pub(crate) fn start<F>(
    deps: &ControllerContext,
    allocator: &Arc<Allocator>,
    tasks: &Tasks,
    health: &Health,
    on_success: F,
) -> Result<(), Error>
where
    F: Fn(&'static str) + Clone + Send + Sync + 'static,
{
    let spawn_all = |controllers: Vec<Arc<dyn BootstrapController>>| {
        for controller in controllers {
            let names = controller.health_check_names().into_iter();
            let flags = Vec::from_iter(names.map(|name| health.add_manual_check(name, Scope::Live)));
            let (cache, shutdown_requested, on_success) =
                (deps.cache.clone(), deps.shutdown_requested.clone(), on_success.clone());
            tasks.supervise(format!("bootstrap controller {}", controller.health_check_name()), move || {
                run_periodically(
                    controller.clone(),
                    cache.clone(),
                    shutdown_requested.clone(),
                    flags.clone(),
                    on_success.clone(),
                )
            });
        }
    };
    // The others would rewrite a fork's objects to describe this server.
    if deps.config.testing.fork_dir.is_some() {
        spawn_all(vec![
            Arc::new(definitions::Definitions::new(deps)?),
            Arc::new(namespaces::Namespaces::new(deps)?),
            Arc::new(repair::Repair::new(deps, allocator)?),
            Arc::new(priority_classes::PriorityClasses::new(deps)?),
            Arc::new(service_cidr::ServiceCidr::new(deps, allocator)?),
        ]);
        // Its controllers need their roles, whichever the source has and its reader may list.
        if deps.is_live_fork {
            spawn_all(vec![Arc::new(roles::Roles::new(deps)?)]);
        }
        return Ok(());
    }
    // In the order of upstream's health endpoints.
    spawn_all(vec![
        Arc::new(definitions::Definitions::new(deps)?),
        Arc::new(namespaces::Namespaces::new(deps)?),
        Arc::new(authentication_config::AuthenticationConfig::new(deps)?),
    ]);
    if deps.config.enabled.gates().api_server_identity {
        let identity = identity::Identity::new(deps)?;
        let lease_collector = identity.lease_collector();
        spawn_all(vec![Arc::new(identity), Arc::new(lease_collector)]);
    }
    checks::add_cache_sync_check(health, "poststarthook/storage-readiness", Scope::Live, &deps.cache);
    spawn_all(vec![
        Arc::new(repair::Repair::new(deps, allocator)?),
        Arc::new(roles::Roles::new(deps)?),
        Arc::new(priority_classes::PriorityClasses::new(deps)?),
        Arc::new(flow_control::FlowControl::new(deps)?),
        Arc::new(kubernetes_service::KubernetesService::new(deps, allocator)?),
        Arc::new(service_cidr::ServiceCidr::new(deps, allocator)?),
        Arc::new(availability::Availability::new(deps)?),
        Arc::new(remote_documents::RemoteDocuments::new(deps)),
        Arc::new(api_services::ApiServices::new(deps)?),
    ]);
    Ok(())
}

/// Runs a controller periodically, and immediately when shutdown is requested.
async fn run_periodically(
    controller: Arc<dyn BootstrapController>,
    cache: Cache,
    shutdown_requested: CancellationToken,
    flags: Vec<Flag>,
    on_success: impl Fn(&'static str),
) {
    // Before the cache has synced, everything would appear to be missing.
    if cache.watch_head().wait_for(|head| head.synced).await.is_err() {
        return;
    }
    let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, controller.interval());
    loop {
        let watched_snapshot = controller.watched_kind().map(|kind| (kind, cache.snapshot_id(&kind.storage)));
        let was_shutting_down = shutdown_requested.is_cancelled();
        let result = controller.run().await;
        if result.is_ok() || !controller.blocks_readiness() {
            flags.iter().for_each(Flag::pass);
        }
        match result {
            Ok(()) => {
                on_success(controller.health_check_name());
                backoff.reset();
                let trigger = async {
                    tokio::select! {
                        () = changed(&cache, watched_snapshot) => {}
                        () = shutdown_requested.cancelled(), if !was_shutting_down => {}
                    }
                };
                _ = tokio::time::timeout(controller.interval(), trigger).await;
            }
            Err(status) => {
                tracing::warn!(controller = controller.health_check_name(), error = %status, "bootstrap controller failed");
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Completes when a kind has changed since the snapshot with this ID. With `None`, never completes.
async fn changed(cache: &Cache, since: Option<(&Kind, u64)>) {
    let Some((kind, snapshot_id)) = since else { return std::future::pending().await };
    cache.wait_for_change(&kind.storage, snapshot_id).await;
}
