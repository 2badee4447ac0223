//! The entry point: starts the informers and the provider, and runs the controllers while this replica is the leader.

use std::process::ExitCode;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Service};
use trireme_client::{Client, Config, Informer, ShardLease, Store, Tasks, delegation, leases};
use trireme_service::health::Scope;
use trireme_service::{Context, Launcher, report_startup_error};

use crate::config::{Args, ProviderName};
use crate::controllers::{self, Cluster};
use crate::local;
use crate::objects::ServiceExt as _;
use crate::provider::{self, Provider};

const SERVICE: &str = "cloud-controller";
const LEASE: &str = "trireme-cloud-controller-0";
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let args: Args = match trireme_service::parse() {
        Ok(args) => args,
        Err(error) => return report_startup_error(SERVICE, &error.into()),
    };
    Launcher::new(SERVICE, args.common.clone()).run(|context| run(args, context))
}

async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    args.validate()?;
    let client = Client::new(Config::from_args(&args.client, "cloud-controller-manager")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let services = Informer::<Service>::builder(&client).start(&tasks);
    let nodes = Informer::<Node>::builder(&client).start(&tasks);
    let provider = match args.cloud_provider {
        ProviderName::Local => local::start(&args.local, services.store(), nodes.store(), &tasks).await?,
        ProviderName::None => Provider::default(),
    };
    metrics::counter!(provider::ERRORS_METRIC).increment(0);
    tasks.spawn("pending-gauge", report_pending(services.store()));
    let synced = context.health.add_manual_check("informer-sync", Scope::Ready);
    context.serve_secure_endpoints(&args.serving, args.secure_port, delegation::guard(&args.serving, &tasks)?).await?;

    let host = trireme_service::hostname()?;
    let settings = leases::Settings::single(LEASE, host.clone()).duration(args.leader_elect_lease_duration);
    let lease = ShardLease::start(&client, settings, &tasks);
    let cluster = Cluster { client, services, nodes, lease, host, tasks };
    controllers::spawn(&cluster, provider, &args);

    let informers = async { tokio::join!(cluster.services.synced(), cluster.nodes.synced()) };
    if context.shutdown.run_until_cancelled(informers).await.is_some() {
        synced.pass();
    }
    context.shutdown.cancelled().await;
    Ok(())
}

async fn report_pending(services: Store<Service>) {
    loop {
        let pending = services.list().iter().filter(|service| service.is_pending()).count();
        metrics::gauge!("trireme_cloud_load_balancers_pending").set(pending as f64);
        tokio::time::sleep(GAUGE_INTERVAL).await;
    }
}
