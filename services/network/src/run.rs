//! Starts the informers and the two sync loops: the Pod network's and the policies'.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeStatus};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use trireme_client::{Client, Config, Informer, Tasks, Triggers};
use trireme_service::Context;
use trireme_service::health::{Flag, Scope};

use crate::actor::{Handle, Reconciler};
use crate::agent::{self, Agent};
use crate::cleanup::{self, CniDirs};
use crate::host_ports::HostPorts;
use crate::{Args, Error, policy};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The default of `--health-bind-address`.
const HEALTH_ADDRESS: &str = "127.0.0.1:10261";

/// Runs the agent until shutdown.
///
/// # Errors
/// A flag is invalid, or the health endpoint's address is in use.
pub(crate) async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let settings = args.settings()?;
    let dirs = CniDirs {
        conf_dir: args.cni_conf_dir.clone(),
        bin_dir: args.cni_bin_dir.clone(),
        results: PathBuf::from(cleanup::RESULTS),
    };
    if args.cleanup {
        cleanup::cleanup(&settings, &dirs).await?;
        tracing::info!(network = settings.name, "removed the Pod network");
        return Ok(());
    }
    agent::remove_stale_config(&args.cni_conf_dir, &settings).await?;
    let client = Client::new(Config::from_args(&args.client, "trireme-network")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let nodes = Informer::<Node>::builder(&client).transform(strip_unused_fields).start(&tasks);
    let ready = context.health.add_manual_check("pod-network", Scope::Ready);

    let has_host_ports = context.health.add_manual_check("host-ports", Scope::Ready);
    tasks.spawn("host ports", HostPorts::new(settings.clone(), dirs).run(args.sync_period, has_host_ports));

    let (pods_may_start, mut policies_applied) = watch::channel(!args.network_policy);
    if args.network_policy {
        let controller = policy::Controller {
            client,
            tasks: tasks.clone(),
            settings: settings.clone(),
            sync_period: args.sync_period,
            trace_window: args.trace_window,
            ready: context.health.add_manual_check("network-policy", Scope::Ready),
            pods_may_start,
        };
        let nodes = nodes.clone();
        tasks.spawn("network policy", async move {
            // An API server that has just started denies everything, which must not be mistaken for a missing role.
            nodes.synced().await;
            controller.run().await;
        });
    } else {
        policy::remove_table(&settings).await?;
    }
    context.serve_endpoints(HEALTH_ADDRESS, None).await?;

    tracing::info!(node = settings.node_name, network = settings.name, "waiting for this node's Pod CIDR");
    let Args { cni_conf_dir, mtu, encapsulation, trace_window, sync_period, .. } = args;
    let store = nodes.store();
    let factory = move || {
        Agent::new(settings.clone(), cni_conf_dir.clone(), mtu, store.clone(), trace_window)
            .with_encapsulation(encapsulation)
    };
    let agent = Handle::spawn("pod network", factory);
    tasks.spawn("pod network", async move {
        nodes.synced().await;
        // Fails only if the policy controller has stopped, at shutdown.
        let may_start = policies_applied.wait_for(|applied| *applied).await.is_ok();
        if may_start {
            sync_loop(&agent, &nodes, sync_period, &ready).await;
        }
    });
    context.shutdown.cancelled().await;
    Ok(())
}

/// Drops what the planner does not read, such as a Node's images.
fn strip_unused_fields(node: &mut Node) {
    node.metadata.managed_fields = None;
    node.metadata.annotations = None;
    if let Some(status) = &mut node.status {
        *status = NodeStatus { addresses: status.addresses.take(), ..NodeStatus::default() };
    }
}

impl Reconciler for Agent {
    type Request = Triggers;
    type Response = bool;

    async fn reconcile(&mut self, triggers: Triggers) -> Result<bool, Error> {
        self.sync(&triggers).await
    }
}

/// Syncs whenever a Node changes, and every `period`.
async fn sync_loop(agent: &Handle<Agent>, nodes: &Informer<Node>, period: Duration, ready: &Flag) {
    let mut events = nodes.subscribe();
    let mut resync = tokio::time::interval(period);
    resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut triggers = Triggers::default();
    loop {
        tokio::select! {
            _ = resync.tick() => {}
            event = events.recv() => match event {
                Some(event) => triggers.merge(Triggers::from(event.cause)),
                None => return,
            },
        }
        while let Ok(event) = events.try_recv() {
            triggers.merge(Triggers::from(event.cause));
        }
        match agent.reconcile(triggers.clone()).await {
            Ok(true) => {
                triggers = Triggers::default();
                ready.pass();
            }
            Ok(false) => ready.fail("this node has no Pod CIDR yet"),
            Err(error) => {
                tracing::error!(%error, "failed to reconcile the Pod network");
                ready.fail(error.to_string());
                resync.reset_after(RETRY_INTERVAL);
            }
        }
    }
}
