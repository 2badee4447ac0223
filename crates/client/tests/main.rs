//! Tests the client against an in-memory API server, over REST and gRPC.

#![allow(clippy::unwrap_used, reason = "helpers of tests may fail like tests")]
#![allow(clippy::result_large_err, reason = "the error is the Status of the API")]

mod controllers;
mod delegation;
mod events;
mod fake;
mod grpc_server;
mod informers;
mod leases;
mod rest_server;
mod restarts;
mod shards;
mod silent_server;
mod synced;
mod terms;
mod undecodable;
mod verbs;
mod workqueue_metrics;
mod write_stream;

use std::net::SocketAddr;
use std::sync::OnceLock;

use fake::FakeServer;
use trireme_client::{Client, Config, Tasks};
use trireme_telemetry::{Guard, Settings};

/// How the client connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    Rest,
    Grpc,
}

/// A fake server, a client and the test's tasks.
struct Fixture {
    transport: Transport,
    fake: FakeServer,
    client: Client,
    tasks: Tasks,
}

impl Fixture {
    async fn new(transport: Transport) -> Self {
        let fake = FakeServer::default();
        let client = connect(transport, &fake).await;
        Self { transport, fake, client, tasks: Tasks::default() }
    }
}

async fn connect(transport: Transport, fake: &FakeServer) -> Client {
    let rest = rest_server::serve(fake.clone()).await;
    let endpoint = match transport {
        Transport::Rest => None,
        Transport::Grpc => Some(format!("http://{}", grpc_server::serve(fake.clone()).await)),
    };
    client_of(rest, endpoint)
}

fn client_of(rest: SocketAddr, resources_endpoint: Option<String>) -> Client {
    let kubeconfig = format!(
        "current-context: c\ncontexts: [{{name: c, context: {{cluster: c}}}}]\nclusters: [{{name: c, cluster: {{server: 'http://{rest}'}}}}]\n"
    );
    let file = std::env::temp_dir().join(format!("trireme-client-{}-{rest}.yaml", std::process::id()));
    std::fs::write(&file, kubeconfig).unwrap();
    let config = Config::from_kubeconfig(&file, resources_endpoint).unwrap();
    std::fs::remove_file(&file).unwrap();
    Client::new(config).unwrap()
}

/// Installs the tracer and the metrics recorder, which all tests share.
fn init_telemetry() {
    static TELEMETRY: OnceLock<Option<Guard>> = OnceLock::new();
    TELEMETRY.get_or_init(|| trireme_telemetry::init(Settings::new("test")).ok());
}

/// Generates a test per function and transport.
macro_rules! over_both_transports {
    ($($name:ident),* $(,)?) => {
        mod rest {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() { super::$name(crate::Fixture::new(crate::Transport::Rest).await).await; })*
        }
        mod grpc {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() { super::$name(crate::Fixture::new(crate::Transport::Grpc).await).await; })*
        }
    };
}
pub(crate) use over_both_transports;
