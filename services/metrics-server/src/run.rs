//! The entry point: starts the informers, the scraper and the API, and registers the API until shutdown.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1 as core;
use trireme_aggregation::{FrontProxy, Listener};
use trireme_client::{ApiResource, Client, Config, Informer, Tasks};
use trireme_service::health::Scope;
use trireme_service::{Context, Launcher, report_startup_error};

use crate::api::{API_GROUP, Api};
use crate::config::Args;
use crate::kubelet::KubeletClient;
use crate::objects::{Node, Pod};
use crate::scraper::Scraper;

const SERVICE: &str = "metrics-server";
const HEALTH_ADDRESS: &str = "127.0.0.1:10263";
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(3);

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    match trireme_service::parse::<Args>() {
        Ok(args) => Launcher::new(SERVICE, args.common.clone()).run(|context| run(args, context)),
        Err(error) => report_startup_error(SERVICE, &error.into()),
    }
}

async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let client = Client::new(Config::from_args(&args.client, "trireme-metrics-server")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.report_actors(&tasks);
    let nodes = Informer::<Node>::dynamic(&client, &ApiResource::of::<core::Node>()).start(&tasks);
    let pods = Informer::<Pod>::dynamic(&client, &ApiResource::of::<core::Pod>());
    let pods = pods.fields("status.phase=Running").start(&tasks);
    let api = Api {
        client: client.clone(),
        front_proxy: FrontProxy::new(&args.aggregation)?,
        nodes: nodes.store(),
        pods: pods.store(),
        scraper: Scraper::start(KubeletClient::new(&args)?, nodes.store(), args.metric_resolution),
    };

    let listener = Listener::bind(&args.aggregation, args.secure_port).await?;
    let registrar = listener.registrar(&client, &API_GROUP);

    let synced = context.health.add_manual_check("informer-sync", Scope::Ready);
    let registered = context.health.add_manual_check("apiservice", Scope::Ready);
    context.serve_endpoints(HEALTH_ADDRESS, None).await?;
    let serve = async {
        tokio::join!(nodes.synced(), pods.synced());
        synced.pass();
        tracing::info!(endpoint = %listener.endpoint(), "serving {}", crate::GROUP);
        tasks.spawn("api", listener.serve(api));
        registrar.run(&registered).await;
    };
    context.shutdown.run_until_cancelled(serve).await;

    // An APIService without a server degrades discovery and blocks the deletion of namespaces.
    let unregistered = tokio::time::timeout(UNREGISTER_TIMEOUT, registrar.unregister()).await;
    if let Err(error) = unregistered.context("the API server did not respond").flatten() {
        tracing::warn!("failed to remove the APIServices: {error:#}");
    }
    Ok(())
}
