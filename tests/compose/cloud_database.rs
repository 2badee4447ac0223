//! Address allocation while the database and the cloud-controller fail, on PostgreSQL and on SQLite.
//!
//! The cluster has no nodes, so the addresses are never routed.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::{Child, Command},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::{Event, Service};
use kube::{
    Api, Client, Config, ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams},
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::json;
use trireme_database::Database;
use trireme_testkit::{Cluster, Options, poll, ports};

use crate::postgres::Postgres;

const ADDRESS_POOL: &str = "192.0.2.0/28";
const POOL_SIZE: usize = 14;
/// The load keeps this many Services, so that addresses are reused all the time.
const LIVE_SERVICES: usize = 10;
const LABEL_SELECTOR: &str = "test=load";
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn no_address_is_leaked_or_duplicated_on_postgres() -> anyhow::Result<()> {
    let postgres = Postgres::start().await?;
    let url = postgres.url();
    // The server's maintenance database simulates a database that lost its data.
    let empty = format!("{}/postgres", url.rsplit_once('/').context("no database in the URL")?.0);
    survives_faults(&url, &empty, Some(&postgres)).await
}

#[tokio::test]
async fn no_address_is_leaked_or_duplicated_on_sqlite() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let [url, empty] = ["first.db", "empty.db"].map(|file| format!("sqlite:{}", directory.path().join(file).display()));
    survives_faults(&url, &empty, None).await
}

async fn survives_faults(url: &str, empty_url: &str, postgres: Option<&Postgres>) -> anyhow::Result<()> {
    // The default port is the shared stack's.
    let options = format!("--only store,apiserver --nodes 0 --api-port {}", ports::reserve()?);
    let cluster = Cluster::up(Options::new(&options))?;
    let client = client(&cluster).await?;
    let services = &Api::<Service>::default_namespaced(client.clone());
    let (allocations, is_loading) = (AtomicUsize::new(0), AtomicBool::new(true));
    let wait_for_progress = async || {
        let target = allocations.load(Ordering::Relaxed) + POOL_SIZE;
        wait_until("more allocations", async || Ok(allocations.load(Ordering::Relaxed) >= target)).await
    };

    let faults = async {
        let mut controller = Controller::start(&cluster, url)?;
        wait_for_progress().await?;
        if let Some(postgres) = postgres {
            postgres.kill()?;
            let events = Api::<Event>::default_namespaced(client);
            let failures = ListParams::default().fields("reason=SyncLoadBalancerFailed");
            let mentions_database =
                |event: &Event| event.message.as_ref().is_some_and(|text| text.contains("database"));
            wait_until("an Event about the outage", async || {
                Ok(events.list(&failures).await?.iter().any(mentions_database))
            })
            .await?;
            postgres.restart().await?;
            wait_for_progress().await?;
        }
        for url in [url, empty_url] {
            drop(controller);
            controller = Controller::start(&cluster, url)?;
            wait_for_progress().await?;
        }
        is_loading.store(false, Ordering::Relaxed);
        Ok(controller)
    };
    let scenario = async {
        let (controller, ()) = tokio::try_join!(faults, generate_load(services, &is_loading))?;
        wait_until_consistent(services, empty_url, LIVE_SERVICES).await?;

        // The database still has the row of a Service that is deleted without its finalizer.
        drop(controller);
        let orphan = list(services).await?[0].name_any();
        let remove_finalizers = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        services.patch(&orphan, &PatchParams::default(), &remove_finalizers).await?;
        services.delete(&orphan, &DeleteParams::default()).await?;
        let _controller = Controller::start(&cluster, empty_url)?;

        // No address has leaked if the whole pool can still be allocated.
        for n in LIVE_SERVICES - 1..POOL_SIZE {
            create(services, &format!("fill-{n}")).await?;
        }
        wait_until_consistent(services, empty_url, POOL_SIZE).await?;
        services.delete_collection(&DeleteParams::default(), &ListParams::default().labels(LABEL_SELECTOR)).await?;
        wait_until_consistent(services, empty_url, 0).await
    };
    tokio::select! {
        result = scenario => result,
        result = check_every_revision(services, &allocations) => result,
    }
}

/// Replaces the oldest Service as soon as it has had an address, in a loop.
async fn generate_load(services: &Api<Service>, is_loading: &AtomicBool) -> anyhow::Result<()> {
    for n in (0..).take_while(|_| is_loading.load(Ordering::Relaxed)) {
        create(services, &format!("load-{n}")).await?;
        if n >= LIVE_SERVICES {
            let oldest = format!("load-{}", n - LIVE_SERVICES);
            wait_until("the oldest Service's address", async || Ok(address(&services.get(&oldest).await?).is_some()))
                .await?;
            services.delete(&oldest, &DeleteParams::default()).await?;
        }
    }
    Ok(())
}

/// Fails as soon as two Services have the same address, or a Service's address changes. Counts the allocations.
async fn check_every_revision(services: &Api<Service>, allocations: &AtomicUsize) -> anyhow::Result<()> {
    let mut addresses: BTreeMap<String, String> = BTreeMap::new();
    let mut revision = "0".to_owned();
    loop {
        let mut changes =
            std::pin::pin!(services.watch(&WatchParams::default().labels(LABEL_SELECTOR), &revision).await?);
        while let Some(change) = changes.try_next().await? {
            let (service, current) = match &change {
                WatchEvent::Added(service) | WatchEvent::Modified(service) => (service, address(service)),
                WatchEvent::Deleted(service) => (service, None),
                WatchEvent::Bookmark(_) => continue,
                WatchEvent::Error(error) => bail!("the watch failed: {error:?}"),
            };
            revision = service.resource_version().unwrap_or_default();
            let name = service.name_any();
            let previous = addresses.remove(&name);
            let Some(current) = current else {
                let is_terminating =
                    service.metadata.deletion_timestamp.is_some() || matches!(change, WatchEvent::Deleted(_));
                ensure!(previous.is_none() || is_terminating, "{name} lost its address");
                continue;
            };
            ensure!(previous.as_ref().is_none_or(|previous| *previous == current), "{name} changed its address");
            ensure!(!addresses.values().any(|other| *other == current), "{name} also got {current}: {addresses:?}");
            allocations.fetch_add(usize::from(previous.is_none()), Ordering::Relaxed);
            addresses.insert(name, current);
        }
    }
}

/// Waits until this many Services remain, each with an address, and the database holds exactly those.
async fn wait_until_consistent(services: &Api<Service>, url: &str, count: usize) -> anyhow::Result<()> {
    let database = Database::at(url.parse()?, "test")?;
    wait_until(&format!("{count} stored addresses"), async || {
        let services = list(services).await?;
        let assigned: BTreeSet<_> = services.iter().filter_map(|service| service.uid().zip(address(service))).collect();
        let query = sqlx::query_as::<_, (String, String)>("SELECT service_uid, address FROM cloud_addresses");
        let stored = BTreeSet::from_iter(query.fetch_all(database.pool()).await?);
        Ok(services.len() == count && assigned.len() == count && stored == assigned)
    })
    .await
}

async fn wait_until(description: &str, condition: impl AsyncFn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    poll::until_some(description, TIMEOUT, || async { condition().await.is_ok_and(|is_met| is_met).then_some(()) })
        .await
}

async fn create(services: &Api<Service>, name: &str) -> anyhow::Result<()> {
    let service = json!({
        "metadata": {"name": name, "labels": {"test": "load"}},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]},
    });
    services.create(&PostParams::default(), &serde_json::from_value(service)?).await?;
    Ok(())
}

async fn list(services: &Api<Service>) -> anyhow::Result<Vec<Service>> {
    Ok(services.list(&ListParams::default().labels(LABEL_SELECTOR)).await?.items)
}

fn address(service: &Service) -> Option<String> {
    service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first()?.ip.clone()
}

async fn client(cluster: &Cluster) -> anyhow::Result<Client> {
    let _already_installed = trireme_service::tls::ring_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig())?;
    Ok(Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)?)
}

/// A cloud-controller process. Dropping it sends SIGKILL.
struct Controller(Child);

impl Controller {
    fn start(cluster: &Cluster, database_url: &str) -> anyhow::Result<Self> {
        let mut command = Command::new(cluster.state().join("libexec/trireme-cloud-controller"));
        command.env("TRIREME_DATABASE_URL", database_url).arg("--kubeconfig").arg(cluster.kubeconfig());
        command.arg(format!("--resources-endpoint=https://127.0.0.1:{}", cluster.port("resources")?));
        command.args(["--cloud-provider=local", "--load-balancer-pool", ADDRESS_POOL, "--secure-port=0"]);
        Ok(Self(command.arg("--leader-elect-lease-duration=3s").spawn()?))
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        let _exited = self.0.kill();
        let _reaped = self.0.wait();
    }
}
