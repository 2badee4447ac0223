//! The controller workers, which replace kube-controller-manager.
//!
//! Each controller is a pure planner, tested without I/O, and a thin executor. Triggers, mutual exclusion, backoff,
//! fences and traces come from the runtime in `trireme-client`.
//!
//! Any number of workers share the cluster's namespaces ([`leases`]), and one of them, the leader, also runs the
//! cluster-wide controllers. The controllers share informers ([`cluster`]), and each has its own queue. In-memory
//! state, such as the last heartbeat of a node, may be lost: the next worker rebuilds it and errs on the side of
//! waiting.
//!
//! Invariants: a planner does no I/O and takes the time as an argument; every write is idempotent or conditional; the
//! name of a created object is chosen once; deletes specify the UID.

mod admission_policies;
mod attachments;
mod autoscaler;
mod bootstrap;
mod catalog;
mod certificates;
mod cluster;
mod common;
mod config;
mod cronjob;
mod daemonset;
#[cfg(test)]
mod decoding_tests;
mod deployment;
mod devices;
mod disruption;
mod endpoints;
mod endpointslice;
mod entry;
mod garbage;
mod informers;
mod job;
mod leases;
mod namespace;
mod nodes;
mod protection;
mod quota;
mod replicaset;
#[cfg(test)]
mod restart_tests;
mod role_aggregation;
mod root_ca;
mod service_account;
mod shrink;
mod slim;
mod statefulset;
mod test_clock;
mod token_secrets;
mod volumes;

use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use anyhow::Context as _;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ReplicationController;
use trireme_client::{Client, Clock, Config as ClientConfig, Controller, Reconciler, Tasks, delegation};
use trireme_monitoring::{Component, Publisher};
use trireme_service::Context;
use trireme_service::health::Scope;

pub use catalog::check_controllers;
use certificates::signer::SigningConfig;
use cluster::Cluster;
pub use config::Config;
pub use entry::main;

/// The first token of the user agent, which becomes the field manager of all writes.
const COMPONENT: &str = "kube-controller-manager";

/// Runs the controllers until the service shuts down.
///
/// # Errors
/// The flags contradict each other, a file cannot be read, or the port is in use.
async fn run(config: Config, context: Context) -> anyhow::Result<()> {
    if let Some(warning) = config.warning() {
        tracing::warn!("{warning}");
    }
    // A warning and not an error, since Kubernetes has controllers that Trireme lacks.
    for name in catalog::unknown(&config.controllers) {
        tracing::warn!("--controllers: ignoring {name:?}, which is not in the list of known controllers");
    }
    // Deprecated kinds, such as Endpoints, are maintained as long as they are served.
    let client = Client::new(ClientConfig::from_args(&config.client, COMPONENT)?.without_warnings())?;
    let reachable = context.health.add_manual_check("apiserver", Scope::Ready);
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let guard = delegation::guard(&config.serving, &tasks)?;
    context.serve_secure_endpoints(&config.serving, config.secure_port, guard).await?;
    publish_metrics(&config, &context, &client);

    let leases = config.leader_elect.then(|| leases::Leases::start(&client, &config, &tasks)).transpose()?;
    let has_test_clock = config.enable_test_clock;
    let accounts = config.use_service_account_credentials.then(|| client.service_accounts()).transpose()?;
    let mut cluster = Cluster::new(client.clone(), accounts, tasks.clone(), Arc::new(config), leases.clone());
    if has_test_clock {
        cluster.clock = Clock::adjustable();
    }
    if let Some(leases) = leases {
        leases.serve_debug_endpoint(&context.debug_endpoints);
        let (for_total, for_weights) = (cluster.clone(), cluster.clone());
        tasks.spawn(
            "weigh",
            leases.report_weights(move || for_total.total_objects(), move || for_weights.objects_per_shard()),
        );
    }
    for (name, controller) in build_controllers(&cluster)? {
        tasks.spawn(name, controller);
    }
    if has_test_clock {
        tasks.spawn("test clock", test_clock::run(cluster));
    }
    if context.shutdown.run_until_cancelled(client.wait_until_reachable()).await.is_some() {
        reachable.pass();
    }
    context.shutdown.cancelled().await;
    Ok(())
}

/// Offers the metrics of this worker, and of its host's store members, to a monitoring Service.
fn publish_metrics(config: &Config, context: &Context, client: &Client) {
    let Some(address) = config.metrics_advertise_address else { return };
    Publisher::new(Component::CONTROLLERS, address).start(context, client);

    // The store has no credentials with which to authorize requests or to advertise itself.
    for member in &config.store_metrics_addresses {
        Publisher::new(Component::STORE, address).forward_to(*member).start(context, client);
    }
}

type BuildFn<'a> = &'a dyn Fn(&Cluster) -> (Controller, Arc<dyn Reconciler>);
type ControllerFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The enabled controllers, ready to run.
fn build_controllers(cluster: &Cluster) -> anyhow::Result<Vec<(&'static str, ControllerFuture)>> {
    let config = cluster.config.clone();
    let workers = config.concurrent_syncs;
    let mut controllers: Vec<(&'static str, ControllerFuture)> = Vec::new();
    let mut add = |name: &'static str, account: &str, workers: usize, build: BuildFn<'_>| {
        debug_assert_eq!(catalog::resolve(name), Some(name));
        if config.enabled(name) {
            let (controller, reconciler) = build(&cluster.acting_as(account));
            controllers.push((name, Box::pin(controller.run(workers, reconciler))));
        }
    };
    add("deployment", "deployment-controller", workers, &deployment::controller);
    add("replicaset", "replicaset-controller", workers, &replicaset::controller::<ReplicaSet>);
    let replication = &replicaset::controller::<ReplicationController>;
    add("replicationcontroller", "replication-controller", workers, replication);
    add("daemonset", "daemon-set-controller", workers, &daemonset::controller);
    add("statefulset", "statefulset-controller", workers, &statefulset::controller);
    add("job", "job-controller", workers, &job::controller);
    add("job", "job-controller", workers, &job::orphans::controller);
    add("cronjob", "cronjob-controller", workers, &cronjob::controller);
    add("ttl-after-finished", "ttl-after-finished-controller", workers, &job::ttl::controller);
    add("disruption", "disruption-controller", workers, &disruption::controller);
    add("disruption", "disruption-controller", 1, &disruption::stale::controller);
    add("horizontalpodautoscaler", "horizontal-pod-autoscaler", workers, &autoscaler::controller);
    add("endpointslice", "endpointslice-controller", workers, &endpointslice::controller);
    add("endpointslice-mirroring", "endpointslicemirroring-controller", workers, &endpointslice::mirroring::controller);
    add("clusterrole-aggregation", "clusterrole-aggregation-controller", 1, &role_aggregation::controller);
    add("endpoints", "endpoint-controller", workers, &endpoints::controller);
    add("namespace", "namespace-controller", workers, &namespace::controller);
    add("serviceaccount", "service-account-controller", 1, &service_account::controller);
    add("nodelifecycle", "node-controller", workers, &nodes::lifecycle::controller);
    add("nodelifecycle", "node-controller", workers, &nodes::readiness::controller);
    add("taint-eviction", "node-controller", workers, &nodes::tolerations::controller);
    add("podgc", "pod-garbage-collector", workers, &nodes::pod_gc::orphan_controller);
    if config.terminated_pod_gc_threshold > 0 {
        add("podgc", "pod-garbage-collector", 1, &nodes::pod_gc::terminated_controller);
    }
    add("ttl", "ttl-controller", workers, &nodes::ttl::controller);
    let policies = "validatingadmissionpolicy-status";
    add(policies, "validatingadmissionpolicy-status-controller", 1, &admission_policies::controller);
    add("persistentvolumeclaim-protection", "pvc-protection-controller", workers, &protection::claims::controller);
    add("persistentvolumeclaim-protection", "pvc-protection-controller", workers, &protection::usage::controller);
    // One worker, since concurrent claims would pick the same volume and all but one would have to retry.
    add("persistentvolume-binder", "persistent-volume-binder", 1, &volumes::binder::controller);
    add("persistentvolume-binder", "persistent-volume-binder", workers, &volumes::reclaimer::controller);
    add("ephemeral-volume", "ephemeral-volume-controller", workers, &volumes::ephemeral::controller);
    add("resourceclaim", "resource-claim-controller", workers, &devices::pod_claims::controller);
    add("resourceclaim", "resource-claim-controller", workers, &devices::release::controller);
    add("device-taint-eviction", "device-taint-eviction-controller", workers, &devices::eviction::controller);
    add("device-taint-eviction", "device-taint-eviction-controller", 1, &devices::rule_status::controller);
    add("persistentvolume-protection", "pv-protection-controller", 1, &protection::volumes::controller);
    let classes = "volumeattributesclass-protection";
    add(classes, "volumeattributesclass-protection-controller", 1, &protection::classes::controller);
    add("service-cidr", "service-cidrs-controller", 1, &protection::service_cidrs::controller);
    let account = "certificate-controller";
    add("certificatesigningrequest-approving", account, workers, &certificates::approver::controller);
    add("certificatesigningrequest-cleaner", account, 1, &certificates::cleaner::controller);
    if let Some((certificate, key)) = config.signing_files() {
        let max_duration = config.cluster_signing_duration;
        let signing = SigningConfig { certificate: certificate.to_owned(), key: key.to_owned(), max_duration };
        // Fail at startup, and not when the first request is approved.
        trireme_pki::Ca::load(certificate, key).context("--cluster-signing-cert-file")?;
        let build = move |cluster: &Cluster| certificates::signer::controller(cluster, signing.clone());
        add("certificatesigningrequest-signing", account, workers, &build);
    }
    add("bootstrap-signer", "bootstrap-signer", 1, &bootstrap::signer::controller);
    add("token-cleaner", "token-cleaner", 1, &bootstrap::cleaner::controller);
    let account = "podcertificaterequestcleaner";
    add("podcertificaterequest-cleaner", account, 1, &certificates::pod_cleaner::controller);
    if config.allocate_node_cidrs {
        let cidr = config.cluster_cidr.as_deref().context("--allocate-node-cidrs needs --cluster-cidr")?;
        let ranges = config.mask_sizes.divide(cidr, config.node_cidr_mask_size).map_err(anyhow::Error::msg)?;
        add("nodeipam", "node-controller", workers, &move |cluster| nodes::ipam::controller(cluster, ranges.clone()));
    }
    let read =
        |path: &Path| std::fs::read_to_string(path).with_context(|| format!("--root-ca-file {}", path.display()));
    let root_ca = config.root_ca_file.as_deref().map(read).transpose()?;
    if let Some(ca_bundle) = root_ca.clone() {
        let build = move |cluster: &Cluster| root_ca::controller(cluster, ca_bundle.clone());
        add("root-ca-certificate-publisher", "root-ca-cert-publisher", 1, &build);
    }
    if let Some(path) = config.token_key_file().filter(|_| config.enabled(token_secrets::NAME)) {
        let load = || token_secrets::Signer::from_pem(&std::fs::read(path)?);
        let signer = load().with_context(|| format!("--service-account-private-key-file {}", path.display()))?;
        // As in Kubernetes, this controller has no service account and uses the worker's own credentials.
        let (controller, reconciler) = token_secrets::controller(cluster, signer, root_ca);
        controllers.push((token_secrets::NAME, Box::pin(controller.run(workers, reconciler))));
    }
    if config.enabled(attachments::NAME) {
        let future = attachments::run(cluster.acting_as("attachdetach-controller"), workers);
        controllers.push((attachments::NAME, Box::pin(future)));
    }
    if config.enabled("resourcequota") {
        let future = quota::run(cluster.acting_as("resourcequota-controller"), workers);
        controllers.push(("resourcequota", Box::pin(future)));
    }
    if config.enabled("garbage-collector") {
        let future = garbage::run(cluster.acting_as("generic-garbage-collector"), workers);
        controllers.push(("garbage-collector", Box::pin(future)));
    }
    Ok(controllers)
}
