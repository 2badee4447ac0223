//! Applies the plan of the Pod network to the node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use tracing::Instrument as _;
use trireme_client::{Store, Triggers};
use trireme_telemetry::SpanExt as _;

use crate::family::Family;
use crate::overlay::{self, Encapsulation};
use crate::plan::{FamilyPlan, Settings, conflist, plan_families};
use crate::table::Table;
use crate::trace::SyncTracer;
use crate::{Error, routes, system, vxlan};

/// The kernel disables IPv6 on an interface with a lower MTU.
const MIN_IPV6_MTU: u32 = 1280;
/// The CNI plugins that the configuration refers to.
const REQUIRED_PLUGINS: [&str; 4] = ["bridge", "host-local", "portmap", "loopback"];

/// The only writer of the node's routes, masquerading rules and CNI configuration.
#[derive(Debug)]
pub(crate) struct Agent {
    settings: Settings,
    conf_dir: PathBuf,
    mtu: Option<u32>,
    encapsulation: Encapsulation,
    nodes: Store<Node>,
    tracer: SyncTracer,
    tables: [(Family, Table); 2],
    /// The last plans that were applied in full.
    applied: Option<Vec<FamilyPlan>>,
}

impl Agent {
    /// An agent that has applied nothing yet. Without `mtu`, Pods get that of the node's interface.
    #[must_use]
    pub(crate) fn new(
        settings: Settings,
        conf_dir: PathBuf,
        mtu: Option<u32>,
        nodes: Store<Node>,
        trace_window: Duration,
    ) -> Self {
        let tables = Family::ALL.map(|family| (family, Table::new(family.nft_keyword(), &settings.name)));
        let (encapsulation, tracer) = (Encapsulation::default(), SyncTracer::new(trace_window));
        Self { settings, conf_dir, mtu, encapsulation, nodes, tracer, tables, applied: None }
    }

    /// Sets when traffic to other nodes is encapsulated.
    #[must_use]
    pub(crate) fn with_encapsulation(self, encapsulation: Encapsulation) -> Self {
        Self { encapsulation, ..self }
    }

    /// Replaces the store of Nodes. For tests, whose stores are immutable.
    #[cfg(test)]
    pub(crate) fn with_nodes(self, nodes: Store<Node>) -> Self {
        Self { nodes, ..self }
    }

    /// Reconciles the node's network. Returns `false` while this node has no Pod CIDR.
    ///
    /// # Errors
    /// The first step that failed. The other steps still run, except for writing the CNI configuration.
    pub(crate) async fn sync(&mut self, triggers: &Triggers) -> Result<bool, Error> {
        let Some(mut plans) = plan_families(&self.nodes.list(), &self.settings) else {
            return Ok(false);
        };
        // Unless `--cluster-cidr` asks for both families, a node without IPv6 keeps its IPv4 network.
        if plans.len() > 1 && self.settings.cluster_cidrs.is_empty() && !system::has_ipv6() {
            plans.retain(|plan| plan.family() == Family::Ipv4);
            if self.applied.as_ref() != Some(&plans) {
                tracing::warn!("ignoring the IPv6 Pod CIDR, because IPv6 is disabled on this node");
            }
        }
        if self.applied.as_ref() == Some(&plans) {
            // Only repairs drift, which gets no span.
            self.apply(&plans).await?;
            return Ok(true);
        }
        for (node, reason) in plans.iter().flat_map(|plan| &plan.refused) {
            tracing::warn!(node, "skipping the route to a node: {reason}");
        }
        let span = self.tracer.span("sync network", triggers);
        if let Err(error) = self.apply(&plans).instrument(span.clone()).await {
            span.fail(error.to_string());
            return Err(error);
        }
        self.tracer.record_success(triggers);
        self.applied = Some(plans);
        Ok(true)
    }

    async fn apply(&mut self, plans: &[FamilyPlan]) -> Result<(), Error> {
        let families: Vec<Family> = plans.iter().map(FamilyPlan::family).collect();
        let paths = overlay::paths(plans, &self.nodes.list(), &routes::connected_subnets()?, self.encapsulation);
        let device = |underlay| vxlan::device_name(&self.settings, underlay);
        let mut tunnels = Vec::new();
        for tunnel in &paths.tunnels {
            tunnels.push((tunnel, self.mtu.map_or_else(|| vxlan::mtu(tunnel), Ok)?));
        }
        let mut mtus: Vec<u32> = tunnels.iter().map(|(_, mtu)| *mtu).chain(self.mtu).collect();
        for address in plans.iter().filter_map(|plan| plan.node_ip).filter(|_| self.mtu.is_none()) {
            mtus.extend(routes::interface_mtu(address)?);
        }
        let mtu = mtus.into_iter().min();
        if let Some(mtu) = mtu.filter(|mtu| *mtu < MIN_IPV6_MTU && families.contains(&Family::Ipv6)) {
            let reason = format!("IPv6 Pods need an MTU of at least {MIN_IPV6_MTU}");
            return Err(Error::Flag { flag: "mtu", value: mtu.to_string(), reason });
        }
        let mut outcome = Ok(());
        let mut record = |step: &'static str, result: Result<bool, Error>| match result {
            Ok(true) => tracing::info!("{step} changed"),
            Ok(false) => {}
            Err(error) if outcome.is_ok() => outcome = Err(error),
            Err(error) => tracing::error!(%error, "failed to update {step}"),
        };
        for family in &families {
            record("forwarding", system::enable_family_forwarding(*family).await);
        }
        // Before the routes, so that one can move from a tunnel to another path.
        for underlay in Family::ALL {
            let tunnel = paths.tunnels.iter().find(|tunnel| tunnel.underlay() == underlay);
            record("VXLAN", vxlan::prune(&device(underlay), tunnel));
        }
        record("routes", routes::set_direct(&families, &paths.direct));
        for (family, table) in &mut self.tables {
            let Some(plan) = plans.iter().find(|plan| plan.family() == *family) else {
                record("rules", set_rules(table, None).await);
                continue;
            };
            let range = plan.cluster_cidr.unwrap_or(plan.pod_cidr);
            record("iptables", system::accept_forwarded_ranges(*family, &[range]).await);
            let mut rules = plan.rules.clone();
            rules.extend(paths.tunnels.iter().map(|it| it.rules(*family, &self.settings.name, &device(it.underlay()))));
            record("rules", set_rules(table, Some(rules)).await);
        }
        for (tunnel, mtu) in tunnels {
            record("VXLAN", vxlan::apply(&device(tunnel.underlay()), tunnel, mtu));
        }
        outcome?;
        // Last, because the runtime starts Pods as soon as this file exists.
        let file = conf_file(&self.conf_dir, &self.settings);
        let ranges: Vec<IpNet> = plans.iter().map(|plan| plan.pod_cidr).collect();
        if system::write_file(&file, &format!("{:#}\n", conflist(&ranges, &self.settings, mtu)))? {
            tracing::info!(file = %file.display(), ?ranges, "CNI configuration written");
        }
        Ok(())
    }
}

/// Writes the table, or deletes it if there is no script. Returns whether it was written.
async fn set_rules(table: &mut Table, script: Option<String>) -> Result<bool, Error> {
    table.detect_drift().await?;
    match script {
        _ if table.is_current(script.as_deref()) => Ok(false),
        Some(script) => table.replace(script).await.map(|()| true),
        None => table.delete().await.map(|()| false),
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
    if !file.exists() {
        return Ok(());
    }
    for family in Family::ALL {
        if system::list_table(family.nft_keyword(), &settings.name).await?.is_some() {
            return Ok(());
        }
    }
    std::fs::remove_file(&file).map_err(|source| Error::File { path: file, source })
}

/// Checks that the CNI plugins are installed.
///
/// # Errors
/// The error names the first missing plugin.
pub(crate) fn check_plugins(dir: &Path) -> Result<(), Error> {
    match REQUIRED_PLUGINS.iter().map(|name| dir.join(name)).find(|path| !path.exists()) {
        Some(missing) => Err(Error::NoPlugin(missing)),
        None => Ok(()),
    }
}
