//! The simulated kubelet, which `up --simulated-nodes`, envtest, test servers, forks and the load tests share. No
//! container runs.
//!
//! One process serves every Node with the label [`NODE_LABEL`](trireme_testing::simulation::NODE_LABEL).
//!
//! | module | concern |
//! |---|---|
//! | [`node`], [`pod`] | what a kubelet would report, without I/O |
//! | `nodes` | registers Nodes and renews their Leases |
//! | `pods` | starts and stops Pods |
//! | `volumes` | provisions, expands and deletes volumes |
//! | `service` | the command line, and the entry point |

pub mod node;
mod nodes;
pub mod pod;
mod pods;
mod service;
mod volumes;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use trireme_client::{ApiResource, Client, DynObject, Informer, Tasks};
use trireme_testing::{CLOCK_ADVANCES, ClockStatus, GROUP, LAST, simulation};

pub use self::service::main;

const WORKERS: usize = 16;

/// What to simulate.
#[derive(Debug, Clone, Copy, Default)]
pub struct Settings {
    /// The number of Nodes to register, together with a default StorageClass.
    pub nodes: u8,
    /// Whether to act as the provisioner of every StorageClass, as on a fork.
    pub provisions_all_classes: bool,
    /// Whether the API server has a clock that tests advance.
    pub has_test_clock: bool,
    /// Whether `kubectl get nodes` shows that no container runs. Tests get Nodes that look like real ones.
    pub marks_nodes: bool,
}

/// What the controllers share.
#[derive(Clone)]
struct Kubelet {
    client: Client,
    settings: Settings,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    clock: Option<Informer<DynObject>>,
}

/// Starts the controllers, and returns once the Nodes are registered.
pub async fn start(client: &Client, settings: Settings, tasks: &Tasks) {
    let clock = || Informer::dynamic(client, &testing_resource("ClockAdvance", CLOCK_ADVANCES)).start(tasks);
    let kubelet = Kubelet {
        client: client.clone(),
        settings,
        nodes: Informer::builder(client).labels(format!("{}=true", simulation::NODE_LABEL)).start(tasks),
        pods: pods::informer(client, tasks),
        clock: settings.has_test_clock.then(clock),
    };
    tasks.spawn("nodes", nodes::run(kubelet.clone()));
    tasks.spawn("pods", pods::run(kubelet.clone()));
    volumes::start(&kubelet, tasks);
    while let Err(error) = nodes::register(&kubelet).await {
        tracing::warn!(%error, "failed to register the simulated nodes; retrying");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
}

impl Kubelet {
    /// The cluster's time.
    fn now(&self) -> Timestamp {
        let advance = self.clock.as_ref().and_then(|clock| clock.store().find("", LAST));
        advance.map(|advance| ClockStatus::of(advance.value())).unwrap_or_default().time_at(Timestamp::now())
    }
}

fn testing_resource(kind: &str, plural: &str) -> ApiResource {
    ApiResource {
        group: GROUP.into(),
        version: "v1".into(),
        kind: kind.into(),
        plural: plural.into(),
        namespaced: false,
    }
}

fn is_silent(node: &Node) -> bool {
    simulation::behavior(node.metadata.annotations.as_ref()) == Some(simulation::SILENT)
}
