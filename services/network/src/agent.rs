//! Applies the plan of the Pod network to the node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tracing::Instrument as _;
use trireme_client::{Store, Triggers};
use trireme_telemetry::SpanExt as _;

use crate::Error;
use crate::overlay::{self, Encapsulation};
use crate::plan::{Plan, Settings, plan};
use crate::system;
use crate::table::{Family, Table};
use crate::trace::SyncTracer;
use crate::vxlan;

/// The CNI plugins that the configuration refers to.
const REQUIRED_PLUGINS: [&str; 4] = ["bridge", "host-local", "portmap", "loopback"];

/// The only writer of the node's routes, masquerading rules and CNI configuration.
#[derive(Debug)]
pub struct Agent {
    settings: Settings,
    conf_dir: PathBuf,
    mtu: Option<u32>,
    encapsulation: Encapsulation,
    nodes: Store<Node>,
    tracer: SyncTracer,
    table: Table,
    /// The last plan that was applied in full.
    applied: Option<Plan>,
}

impl Agent {
    /// An agent that has applied nothing yet. Without `mtu`, Pods get that of the node's interface.
    #[must_use]
    pub fn new(
        settings: Settings,
        conf_dir: PathBuf,
        mtu: Option<u32>,
        nodes: Store<Node>,
        trace_window: Duration,
    ) -> Self {
        let table = Table::new(Family::Ip, &settings.name);
        let (encapsulation, tracer) = (Encapsulation::default(), SyncTracer::new(trace_window));
        Self { settings, conf_dir, mtu, encapsulation, nodes, tracer, table, applied: None }
    }

    /// Sets when traffic to other nodes is encapsulated.
    #[must_use]
    pub fn with_encapsulation(self, encapsulation: Encapsulation) -> Self {
        Self { encapsulation, ..self }
    }

    /// Replaces the store of Nodes. For tests, whose stores are immutable.
    #[must_use]
    pub fn with_nodes(self, nodes: Store<Node>) -> Self {
        Self { nodes, ..self }
    }

    /// Reconciles the node's network. Returns `false` while this node has no Pod CIDR.
    ///
    /// # Errors
    /// The first step that failed. The other steps still run, except for writing the CNI configuration.
    pub async fn sync(&mut self, triggers: &Triggers) -> Result<bool, Error> {
        let Some(plan) = plan(&self.nodes.list(), &self.settings) else { return Ok(false) };
        if self.applied.as_ref() == Some(&plan) {
            // Only repairs drift, which gets no span.
            self.apply(&plan).await?;
            return Ok(true);
        }
        for (node, reason) in &plan.refused {
            tracing::warn!(node, "skipping the route to a node: {reason}");
        }
        let span = self.tracer.span("sync network", triggers);
        if let Err(error) = self.apply(&plan).instrument(span.clone()).await {
            span.fail(error.to_string());
            return Err(error);
        }
        self.tracer.record_success(triggers);
        self.applied = Some(plan);
        Ok(true)
    }

    async fn apply(&mut self, plan: &Plan) -> Result<(), Error> {
        let paths = overlay::paths(plan, &self.nodes.list(), &system::connected_subnets().await?, self.encapsulation);
        let tunnel = match (paths.tunnel, self.mtu) {
            (Some(tunnel), Some(mtu)) => Some((mtu, tunnel)),
            (Some(tunnel), None) => Some((vxlan::mtu(&tunnel).await?, tunnel)),
            (None, _) => None,
        };
        let device = vxlan::device_name(&self.settings);
        let mut outcome = Ok(());
        let mut record = |step: &'static str, result: Result<bool, Error>| match result {
            Ok(true) => tracing::info!("{step} changed"),
            Ok(false) => {}
            Err(error) if outcome.is_ok() => outcome = Err(error),
            Err(error) => tracing::error!(%error, "failed to update {step}"),
        };
        record("forwarding", system::enable_forwarding().await);
        record("routes", system::set_routes(&paths.direct).await);
        let mut ranges = vec![self.settings.cluster_cidr.unwrap_or(plan.pod_cidr)];
        if !ranges[0].contains(plan.pod_cidr) {
            ranges.push(plan.pod_cidr);
        }
        record("iptables", system::accept_forwarded(&ranges).await);
        let tunnel_rules = tunnel.as_ref().map(|(_, tunnel)| tunnel.rules(&self.settings.name, &device));
        record("rules", self.set_rules(&(plan.rules.clone() + &tunnel_rules.unwrap_or_default())).await);
        match &tunnel {
            Some((mtu, tunnel)) => record("VXLAN", vxlan::apply(&device, tunnel, *mtu).await),
            None => record("VXLAN", vxlan::remove(&device).await),
        }
        outcome?;
        // Last, because the runtime starts Pods as soon as this file exists.
        let mtu = match (self.mtu, plan.node_ip) {
            (None, Some(address)) => system::mtu_of(address).await?,
            (mtu, _) => mtu,
        };
        let mtu = mtu.into_iter().chain(tunnel.map(|(mtu, _)| mtu)).min();
        let file = conf_file(&self.conf_dir, &self.settings);
        if system::write_file(&file, &format!("{:#}\n", plan.conflist(&self.settings, mtu)))? {
            tracing::info!(file = %file.display(), range = %plan.pod_cidr, "CNI configuration written");
        }
        Ok(())
    }

    async fn set_rules(&mut self, script: &str) -> Result<bool, Error> {
        self.table.detect_drift().await?;
        if self.table.is_current(Some(script)) {
            return Ok(false);
        }
        self.table.replace(script.to_owned()).await?;
        Ok(true)
    }
}

/// The path of a network's CNI configuration.
pub(crate) fn conf_file(dir: &Path, settings: &Settings) -> PathBuf {
    dir.join(format!("10-{}.conflist", settings.name))
}

/// Removes a CNI configuration that has outlived the kernel's rules, as it does in a reboot. The runtime would
/// otherwise start Pods before their policies are back.
pub(crate) async fn remove_stale_config(dir: &Path, settings: &Settings) -> Result<(), Error> {
    let file = conf_file(dir, settings);
    if file.exists() && system::rules(&settings.name).await?.is_none() {
        std::fs::remove_file(&file).map_err(|source| Error::File { path: file, source })?;
    }
    Ok(())
}

/// Checks that the CNI plugins are installed.
///
/// # Errors
/// The error names the first missing plugin.
pub fn check_plugins(dir: &Path) -> Result<(), Error> {
    match REQUIRED_PLUGINS.iter().map(|name| dir.join(name)).find(|path| !path.exists()) {
        Some(missing) => Err(Error::NoPlugin(missing)),
        None => Ok(()),
    }
}
