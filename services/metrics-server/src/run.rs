//! The entry point: starts the informers, the scraper and the API, and registers the API until shutdown.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1 as core;
use tokio::net::TcpListener;
use trireme_client::{ApiResource, Client, Config, Informer, Tasks};
use trireme_service::health::Scope;
use trireme_service::tls::{self, Authorities, ClientAuth, Identity};
use trireme_service::{Context, Harness, complain};

use crate::api::{self, Api, FrontProxy};
use crate::config::Args;
use crate::kubelet::KubeletClient;
use crate::objects::{Node, Pod};
use crate::register::Registrar;
use crate::scraper::Scraper;

const SERVICE: &str = "metrics-server";
const HEALTH_ADDRESS: &str = "127.0.0.1:10263";
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(3);

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    match trireme_service::parse::<Args>() {
        Ok(args) => Harness::new(SERVICE, args.common.clone()).run(|context| run(args, context)),
        Err(error) => complain(SERVICE, &error.into()),
    }
}

async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let client = Client::new(Config::from_args(&args.client, "trireme-metrics-server")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    let nodes = Informer::<Node>::dynamic(&client, &ApiResource::of::<core::Node>()).start(&tasks);
    let pods = Informer::<Pod>::dynamic(&client, &ApiResource::of::<core::Pod>());
    let pods = pods.fields("status.phase=Running").start(&tasks);
    let api = Api {
        client: client.clone(),
        front_proxy: FrontProxy::new(&args)?,
        nodes: nodes.store(),
        pods: pods.store(),
        scraper: Scraper::start(KubeletClient::new(&args)?, nodes.store(), args.metric_resolution),
    };

    let identity = Identity::from_files(&args.tls_cert_file, &args.tls_private_key_file)?;
    let tls = tls::server_config(&identity, &ClientAuth::Request, &["http/1.1"])?;
    let address = SocketAddr::new(args.bind_address, args.secure_port);
    let listener = TcpListener::bind(address).await.with_context(|| format!("failed to listen on {address}"))?;
    let advertised = trireme_service::reachable_address(args.advertise_address, args.bind_address)
        .context("found no address at which API servers can reach this server: set --advertise-address")?;
    let endpoint = SocketAddr::new(advertised, listener.local_addr()?.port());
    let registrar = Registrar::new(&client, endpoint, Authorities::from_file(&args.tls_ca_file)?);

    let synced = context.health.flag("informer-sync", Scope::Ready);
    let registered = context.health.flag("apiservice", Scope::Ready);
    context.serve_pages(HEALTH_ADDRESS, None).await?;
    let serve = async {
        tokio::join!(nodes.synced(), pods.synced());
        synced.pass();
        tracing::info!(%endpoint, "serving {}", crate::GROUP);
        tasks.spawn("api", api::serve(tls::incoming(listener, Some(tls)), api));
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
