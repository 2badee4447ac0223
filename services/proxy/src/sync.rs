//! Syncs the kernel's rules with the Services.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_client::trigger::{HandledIntents, parent};
use trireme_client::{ObjectKey, Store, Triggers};
use trireme_telemetry::{Kind, SpanExt as _, span};

use crate::catalog::Catalog;
use crate::family::Family;
use crate::family_rules::FamilyRules;
use crate::health_check::HealthChecks;
use crate::model::NodeView;
use crate::plan::RuleOptions;
use crate::{Error, Mode};

/// The objects that determine the rules.
#[derive(Clone, Debug)]
pub(crate) struct Stores {
    /// All Services.
    pub(crate) services: Store<Service>,
    /// All EndpointSlices.
    pub(crate) slices: Store<EndpointSlice>,
    /// This node, if it is registered.
    pub(crate) nodes: Store<Node>,
    /// This node's name.
    pub(crate) node_name: String,
}

impl Stores {
    /// The current view of this node, with its addresses of one family.
    pub(crate) fn node_view(&self, family: Family) -> NodeView {
        NodeView::new(&self.node_name, self.nodes.get(&ObjectKey::cluster(&self.node_name)).as_deref(), family)
    }
}

/// Whether the rules are current, for the health endpoints.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(Arc<Mutex<ProgressState>>);

#[derive(Debug, Default)]
struct ProgressState {
    waiting_since: Option<Instant>,
    /// The families of the last successful sync; empty before the first.
    families: Vec<Family>,
    synced_at: Option<Timestamp>,
    /// The transactions that succeeded in the last sync, if that failed for another family.
    partial_transactions: usize,
}

impl Progress {
    /// Records a change that the rules do not reflect yet.
    pub(crate) fn mark_queued(&self) {
        self.0.lock().waiting_since.get_or_insert_with(Instant::now);
    }

    fn mark_synced(&self, families: Vec<Family>) {
        *self.0.lock() =
            ProgressState { waiting_since: None, families, synced_at: Some(Timestamp::now()), partial_transactions: 0 };
    }

    pub(crate) fn synced_at(&self) -> Option<Timestamp> {
        self.0.lock().synced_at
    }

    pub(crate) fn take_partial_transactions(&self) -> usize {
        std::mem::take(&mut self.0.lock().partial_transactions)
    }

    pub(crate) fn families(&self) -> Vec<Family> {
        self.0.lock().families.clone()
    }

    /// Fails before the first sync, and while a change has waited for longer than `max_lag`.
    ///
    /// # Errors
    /// Returns the reason why the proxy is unhealthy.
    pub(crate) fn check(&self, max_lag: Duration) -> Result<(), String> {
        let state = self.0.lock();
        match state.waiting_since {
            Some(since) if since.elapsed() > max_lag => {
                Err(format!("rules have been out of date for {:?}", since.elapsed()))
            }
            _ if state.families.is_empty() => Err("rules have not been written yet".to_owned()),
            _ => Ok(()),
        }
    }
}

/// The only writer of the rules.
#[derive(Debug)]
pub(crate) struct Syncer {
    mode: Mode,
    /// The families that the proxy serves.
    served: Vec<FamilyRules>,
    unserved: Vec<RuleOptions>,
    /// `--cluster-cidr` is not set, so the proxy serves the families of the Node's addresses.
    follows_node: bool,
    stores: Stores,
    trace_window: Duration,
    progress: Progress,
    /// If `None`, every sync reads all objects from `stores`.
    catalog: Option<Catalog>,
    /// An earlier run may have used the other mode, or another family.
    leftovers_removed: bool,
    health_checks: watch::Sender<HealthChecks>,
    /// Until this is set, `health_checks` may hold those of an earlier syncer.
    checks_published: bool,
    handled: HandledIntents,
}

/// A transaction that has changed the rules of one family.
struct Written {
    /// The family's index in [`Syncer::served`].
    at: usize,
    /// Whether it replaced all rules, and not only those that had changed.
    is_rewrite: bool,
}

impl Syncer {
    /// A syncer whose first sync replaces whatever rules it finds. It serves those of `families` that have a cluster CIDR
    /// or, if none has, those of the Node's addresses.
    pub(crate) fn new(
        mode: Mode,
        families: Vec<RuleOptions>,
        stores: Stores,
        trace_window: Duration,
        progress: Progress,
    ) -> Self {
        let (served, unserved): (Vec<_>, _) = families.into_iter().partition(|family| !family.cluster_cidrs.is_empty());
        Self {
            mode,
            follows_node: served.is_empty(),
            served: served.into_iter().map(FamilyRules::new).collect(),
            unserved,
            stores,
            trace_window,
            progress,
            catalog: None,
            leftovers_removed: false,
            health_checks: watch::Sender::default(),
            checks_published: false,
            handled: HandledIntents::default(),
        }
    }

    /// Replaces the stores. For tests, whose stores are immutable.
    #[cfg(test)]
    pub(crate) fn with_stores(self, stores: Stores) -> Self {
        Self { stores, ..self }
    }

    /// Plans only the Services that have changed in this catalog.
    pub(crate) fn with_catalog(self, catalog: Catalog) -> Self {
        Self { catalog: Some(catalog), ..self }
    }

    /// Sets the channel on which the health check node ports are published after each change of the rules.
    pub(crate) fn with_health_checks(self, health_checks: watch::Sender<HealthChecks>) -> Self {
        Self { health_checks, ..self }
    }

    /// Makes the next sync write all rules, because another process has changed them.
    pub(crate) fn force_rewrite(&mut self) {
        self.served.iter_mut().for_each(|rules| rules.applied = None);
    }

    /// Brings the rules up to date, and returns the number of transactions: 0 if they were current.
    ///
    /// # Errors
    /// The kernel rejected the rules, or the mode's tools cannot be run. The other family is still synced.
    pub(crate) async fn sync(&mut self, triggers: &Triggers) -> Result<usize, Error> {
        let started = Instant::now();

        // The catalog knows which Services have changed since the last sync. Without one, all are planned again.
        let replan_all = self.catalog.is_none();
        let catalog = match &self.catalog {
            Some(catalog) => catalog.clone(),
            None => Catalog::from_objects(self.stores.services.list(), self.stores.slices.list()),
        };
        let changed = catalog.take_changed();
        self.add_node_families();

        // Each IP family has its own rules. A failure in one does not keep the other from being written.
        let mut written = Vec::new();
        let mut first_error = None;
        for at in 0..self.served.len() {
            let FamilyRules { options, plan, applied, .. } = &mut self.served[at];
            let node = self.stores.node_view(options.family);
            let has_changes = plan.update(&catalog, &changed, replan_all, node, self.mode, options);

            // The kernel's rules are unknown at first, after a failure, and after another process has changed them.
            let is_rewrite = applied.is_none();
            if !has_changes && !is_rewrite {
                continue;
            }
            match self.write_rules(at, triggers, started).await {
                Ok(true) => written.push(Written { at, is_rewrite }),
                // The changes to the Services have left the rules the same.
                Ok(false) => {}
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        // These steps follow for each family whose rules are current, even if the other has failed. Without the cleanup,
        // UDP flows would keep going to endpoints that are gone.
        self.publish_health_checks();
        for rules in self.served.iter_mut().filter(|rules| rules.applied.is_some()) {
            rules.clean_conntrack().await;
        }

        if let Some(error) = first_error {
            // The caller must still learn of the transactions, or it would take them for another process's changes.
            self.progress.0.lock().partial_transactions = written.len();
            return Err(error);
        }

        // These intents have had their span now, so the span of a later sync does not choose them as its parent again.
        if !written.is_empty() {
            self.handled.record(triggers);
        }

        let removals = self.remove_leftovers().await;
        self.progress.mark_synced(self.served.iter().map(|rules| rules.options.family).collect());

        self.record_listings(&written).await;
        Ok(written.len() + removals)
    }

    /// Lists the rules that were just written, for [`Self::verify`] to compare the kernel's with later.
    async fn record_listings(&mut self, written: &[Written]) {
        for Written { at, is_rewrite } in written {
            // A listing takes time in proportion to the table, so an incremental change of nftables leaves it to `verify`.
            if *is_rewrite || self.mode == Mode::Iptables {
                let rules = &mut self.served[*at];
                rules.last_listing = self.mode.list_rules(&rules.options).await.ok();
            }
        }
    }

    /// Starts to serve the families of the Node's addresses, or IPv4 if it has none. No family is ever dropped, so that
    /// Services keep working while the Node is being registered again.
    fn add_node_families(&mut self) {
        if !self.follows_node {
            return;
        }
        let has_address = |options: &mut RuleOptions| !self.stores.node_view(options.family).addresses.is_empty();
        self.served.extend(self.unserved.extract_if(.., has_address).map(FamilyRules::new));
        if self.served.is_empty() {
            let ipv4 = self.unserved.extract_if(.., |options| options.family == Family::Ipv4);
            self.served.extend(ipv4.map(FamilyRules::new));
        }
    }

    /// Applies the plan of the family `self.served[at]` to the kernel. Returns whether that took a transaction.
    async fn write_rules(&mut self, at: usize, triggers: &Triggers, started: Instant) -> Result<bool, Error> {
        let rules = &mut self.served[at];

        // The script has only the differences from the applied rules, or all rules if those are unknown. They stay
        // unknown if anything below fails, so that the next sync writes all of them.
        let applied = rules.applied.take();
        let is_rewrite = applied.is_none();
        let (script, new_rules) = self.mode.script(&mut rules.plan, applied, &rules.options).await?;
        if script.is_empty() {
            rules.applied = Some(new_rules);
            return Ok(false);
        }

        // The last listing of the kernel's rules is about to be outdated, and must not make `verify` report a drift.
        rules.last_listing = None;
        let family = rules.options.family;
        let service_ports = rules.plan.port_count();

        // Only a sync that changes the kernel has a span, which continues the trace of the change that caused it.
        let span = self.span(triggers);
        span.attribute("trireme.service_ports", i64::try_from(service_ports).unwrap_or(i64::MAX));
        if let Err(error) = self.mode.apply(family, &script, is_rewrite).instrument(span.clone()).await {
            span.fail(error.to_string());
            return Err(error);
        }
        self.served[at].applied = Some(new_rules);

        metrics::histogram!("kubeproxy_sync_proxy_rules_duration_seconds").record(started.elapsed().as_secs_f64());
        span.in_scope(|| {
            let took = started.elapsed();
            tracing::info!(%family, service_ports, bytes = script.len(), ?took, "rules changed");
        });
        Ok(true)
    }

    /// Whether the kernel still has the rules that it had after the last change. The first call after an incremental
    /// change can only compare the number of rules and elements.
    pub(crate) async fn verify(&mut self) -> bool {
        self.remove_leftovers().await;
        let mut is_intact = !self.served.is_empty();
        for rules in &mut self.served {
            is_intact &= rules.verify(self.mode).await;
        }
        is_intact
    }

    fn span(&self, triggers: &Triggers) -> tracing::Span {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let (parent, links) = parent(triggers, &self.handled, now, self.trace_window);
        span("sync rules").kind(Kind::Consumer).parent(parent).links(&links).start()
    }

    /// Removes the rules that an earlier run with other flags may have left. It runs after the current rules are in
    /// place, so that Services keep working during a switch. Returns the number of transactions in the current mode.
    async fn remove_leftovers(&mut self) -> usize {
        if self.leftovers_removed {
            return 0;
        }
        self.leftovers_removed = true;

        // The rules of the other mode, iptables or nftables, are obsolete in every family.
        let families = self.served.iter().map(|rules| &rules.options).chain(&self.unserved);
        let mut leftovers: Vec<_> = families.map(|options| (self.mode.other(), options)).collect();

        // So are this mode's in a family that `--cluster-cidr` does not have. Without that flag the proxy follows the
        // Node's addresses, and may still come to serve the family.
        if !self.follows_node {
            leftovers.extend(self.unserved.iter().map(|options| (self.mode, options)));
        }

        let mut transactions = 0;
        for (mode, options) in leftovers {
            match mode.remove_rules(options).await {
                Ok(true) if mode == self.mode => transactions += 1,
                Ok(_) => {}
                Err(error) => {
                    let family = options.family;
                    tracing::warn!(%error, %family, "failed to remove the rules of {mode} mode; retrying later");
                    self.leftovers_removed = false;
                }
            }
        }
        transactions
    }

    /// Publishes the checks of the families whose rules are current.
    fn publish_health_checks(&mut self) {
        let current = |rules: &&mut FamilyRules| rules.applied.is_some();
        if !std::mem::replace(&mut self.checks_published, true) {
            let checks = self.served.iter_mut().filter(current).flat_map(|rules| rules.plan.health_checks());
            self.health_checks.send_replace(checks.collect());
        }
        for rules in self.served.iter_mut().filter(current) {
            // The server reads a check on each request, so it is notified only of added and removed addresses.
            let changes = rules.plan.take_health_check_changes();
            self.health_checks.send_if_modified(|checks| changes.apply(checks));
        }
    }
}
