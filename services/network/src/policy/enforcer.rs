//! Keeps the kernel's nftables table in sync with the plan.

use std::time::{Duration, Instant};

use tracing::Instrument as _;
use trireme_client::Triggers;
use trireme_netpol::Direction;
use trireme_telemetry::SpanExt as _;

use super::nft;
use super::plan::{Access, Plan, Snapshot, plan};
use crate::Error;
use crate::family::Family;
use crate::plan::Settings;
use crate::table::Table;
use crate::trace::SyncTracer;

/// The only writer of the policy table.
#[derive(Debug)]
pub(crate) struct Enforcer {
    settings: Settings,
    table: Table,
    tracer: SyncTracer,
}

impl Enforcer {
    /// Creates an enforcer, which replaces any existing table.
    #[must_use]
    pub(crate) fn new(settings: Settings, trace_window: Duration) -> Self {
        let table = Table::new("inet", &settings.name);
        Self { settings, table, tracer: SyncTracer::new(trace_window) }
    }

    /// Enforces the cluster's policies. Runs no command unless the rules have changed or [`Self::detect_drift`] found
    /// them altered.
    ///
    /// # Errors
    /// nft failed, and the previous rules are still in force.
    pub(crate) async fn enforce(&mut self, cluster: &Snapshot, triggers: &Triggers) -> Result<(), Error> {
        let started = Instant::now();
        let plan = plan(cluster, &self.settings.node_name);
        let Settings { name, bridge, .. } = &self.settings;
        let script = (!plan.is_empty()).then(|| nft::script(&plan, name, bridge));
        metrics::gauge!("trireme_network_policies").set(cluster.policies.len() as f64);
        if self.table.is_current(script.as_deref()) {
            return Ok(());
        }
        let span = self.tracer.span("sync network policies", triggers);
        let result = match script {
            Some(script) => self.table.replace(script).instrument(span.clone()).await,
            None => self.table.delete().instrument(span.clone()).await,
        };
        if let Err(error) = &result {
            span.fail(error.to_string());
            metrics::counter!("trireme_network_policy_sync_failures_total").increment(1);
            return result;
        }
        self.tracer.record_success(triggers);
        metrics::histogram!("trireme_network_policy_sync_duration_seconds").record(started.elapsed());
        record_isolated_pods(&plan);
        span.in_scope(|| tracing::info!(policies = cluster.policies.len(), "network policies applied"));
        Ok(())
    }

    /// Makes the next sync rewrite the table if another process has changed it.
    ///
    /// # Errors
    /// nft cannot be run.
    pub(crate) async fn detect_drift(&mut self) -> Result<(), Error> {
        if self.table.detect_drift().await? {
            tracing::warn!("another process changed the network policy rules; rewriting them");
        }
        Ok(())
    }
}

/// Stops enforcing policies on this node.
pub(crate) async fn remove_table(settings: &Settings) -> Result<(), Error> {
    Table::new("inet", &settings.name).delete().await
}

fn record_isolated_pods(plan: &Plan) {
    for direction in [Direction::Ingress, Direction::Egress] {
        let count = |family: Family| {
            let accesses = plan.get(&direction).into_iter().flatten();
            accesses.filter(|(address, access)| family.has(**address) && **access != Access::Unrestricted).count()
        };
        // A dual-stack Pod has an entry in each family.
        let isolated = count(Family::Ipv4).max(count(Family::Ipv6));
        metrics::gauge!("trireme_network_isolated_pods", "direction" => direction.to_string()).set(isolated as f64);
    }
}
