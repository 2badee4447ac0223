//! Syncs the kernel's rules with the Services.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_client::trigger::{HandledIntents, parent};
use trireme_client::{ObjectKey, Store, Triggers};
use trireme_service::Backoff;
use trireme_telemetry::{Kind, SpanExt as _, span};

use crate::catalog::Catalog;
use crate::health_check::HealthChecks;
use crate::mode::AppliedRules;
use crate::plan::{self, Options, Plan};
use crate::view::NodeView;
use crate::{Error, Mode, conntrack, nft};

pub use crate::compat::sync::*;

const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The objects that determine the rules.
#[derive(Clone, Debug)]
pub struct Stores {
    /// All Services.
    pub services: Store<Service>,
    /// All EndpointSlices.
    pub slices: Store<EndpointSlice>,
    /// This node, if it is registered.
    pub nodes: Store<Node>,
    /// This node's name.
    pub node_name: String,
}

impl Stores {
    /// The current view of this node.
    #[must_use]
    pub fn node(&self) -> NodeView {
        NodeView::new(&self.node_name, self.nodes.get(&ObjectKey::cluster(&self.node_name)).as_deref())
    }
}

/// Whether the rules are current, for the health endpoints.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<ProgressState>>);

#[derive(Debug, Default)]
struct ProgressState {
    waiting_since: Option<Instant>,
    synced: bool,
}

impl Progress {
    /// Records a change that the rules do not reflect yet.
    pub(crate) fn mark_queued(&self) {
        self.0.lock().waiting_since.get_or_insert_with(Instant::now);
    }

    fn mark_synced(&self) {
        *self.0.lock() = ProgressState { waiting_since: None, synced: true };
    }

    /// Fails before the first sync, and while a change has waited for longer than `max_lag`.
    ///
    /// # Errors
    /// Returns the reason why the proxy is unhealthy.
    pub fn check(&self, max_lag: Duration) -> Result<(), String> {
        let state = self.0.lock();
        match state.waiting_since {
            Some(since) if since.elapsed() > max_lag => {
                Err(format!("rules have been out of date for {:?}", since.elapsed()))
            }
            _ if !state.synced => Err("rules have not been written yet".to_owned()),
            _ => Ok(()),
        }
    }
}

/// The only writer of the rules.
#[derive(Debug)]
pub struct Syncer {
    mode: Mode,
    options: Options,
    stores: Stores,
    trace_window: Duration,
    progress: Progress,
    /// If `None`, every sync reads all objects from `stores`.
    catalog: Option<Catalog>,
    plan: Plan,
    /// The rules in the kernel. `None` if unknown, which makes the next sync write them all.
    applied: Option<AppliedRules>,
    /// The kernel's listing of the current rules, if there is one yet.
    last_listing: Option<String>,
    /// An earlier run may have used the other mode.
    other_mode_removed: bool,
    health_checks: watch::Sender<HealthChecks>,
    /// Until this is set, `health_checks` may hold those of an earlier syncer.
    checks_published: bool,
    /// The last cleanup of conntrack entries failed, so the next one covers all Services.
    cleanup_failed: bool,
    handled: HandledIntents,
    backoff: Backoff,
}

impl Syncer {
    /// A syncer in nftables mode, whose first sync replaces whatever rules it finds.
    #[must_use]
    pub fn new(options: Options, stores: Stores, trace_window: Duration, progress: Progress) -> Self {
        Self {
            mode: Mode::default(),
            options,
            stores,
            trace_window,
            progress,
            catalog: None,
            plan: Plan::default(),
            applied: None,
            last_listing: None,
            other_mode_removed: false,
            health_checks: watch::Sender::default(),
            checks_published: false,
            cleanup_failed: false,
            handled: HandledIntents::default(),
            backoff: retry_backoff(),
        }
    }

    /// Sets the proxy mode.
    #[must_use]
    pub fn with_mode(self, mode: Mode) -> Self {
        Self { mode, plan: Plan::default(), applied: None, other_mode_removed: false, checks_published: false, ..self }
    }

    /// Replaces the stores. For tests, whose stores are immutable.
    #[must_use]
    pub fn with_stores(self, stores: Stores) -> Self {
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
    pub fn force_rewrite(&mut self) {
        self.applied = None;
    }

    /// Brings the rules up to date, and returns the number of transactions: 0 if they were current.
    ///
    /// # Errors
    /// The kernel rejected the rules, or the mode's tools cannot be run.
    pub async fn sync(&mut self, triggers: &Triggers) -> Result<usize, Error> {
        let started = Instant::now();
        let replan_all = self.catalog.is_none();
        let catalog = self.catalog.clone();
        let catalog =
            catalog.unwrap_or_else(|| Catalog::from_objects(self.stores.services.list(), self.stores.slices.list()));
        let changed = self.plan.update(&catalog, replan_all, self.stores.node(), self.mode, &self.options);
        let is_rewrite = self.applied.is_none();
        let written = (changed || is_rewrite) && self.write_rules(triggers, started).await?;
        self.remove_other_mode().await;
        self.publish_health_checks();
        self.clean_conntrack().await;
        self.progress.mark_synced();
        self.backoff.reset();
        if written {
            // A listing takes time in proportion to the table, so an incremental change leaves it to `verify`.
            let is_incremental = self.mode == Mode::Nftables && !is_rewrite;
            self.last_listing = if is_incremental { None } else { self.mode.list_rules(&self.options).await.ok() };
        }
        Ok(usize::from(written))
    }

    /// Applies the plan to the kernel. Returns whether that took a transaction.
    async fn write_rules(&mut self, triggers: &Triggers, started: Instant) -> Result<bool, Error> {
        // If this fails, `self.applied` stays `None`, so the next sync writes all rules.
        let applied = self.applied.take();
        let is_rewrite = applied.is_none();
        let (script, new_rules) = self.mode.script(&mut self.plan, applied, &self.options).await?;
        if !script.is_empty() {
            let (span, service_ports) = (self.span(triggers), self.plan.port_count());
            span.attribute("trireme.service_ports", i64::try_from(service_ports).unwrap_or(i64::MAX));
            if let Err(error) = self.mode.apply(&script, is_rewrite).instrument(span.clone()).await {
                span.fail(error.to_string());
                return Err(error);
            }
            self.handled.record(triggers);
            metrics::histogram!("kubeproxy_sync_proxy_rules_duration_seconds").record(started.elapsed().as_secs_f64());
            span.in_scope(|| {
                tracing::info!(service_ports, bytes = script.len(), took = ?started.elapsed(), "rules changed");
            });
        }
        self.applied = Some(new_rules);
        Ok(!script.is_empty())
    }

    /// Whether the kernel still has the rules that it had after the last change. The first call after an incremental
    /// change can only compare the number of rules and elements.
    pub async fn verify(&mut self) -> bool {
        self.remove_other_mode().await;
        let listing = match self.mode.list_rules(&self.options).await {
            Ok(listing) => listing,
            Err(error) => {
                tracing::debug!(%error, "failed to list the rules");
                return false;
            }
        };
        if self.last_listing.is_none() && self.mode == Mode::Nftables {
            let base_rules =
                plan::base(&self.options).iter().filter(|command| command.starts_with("add rule ")).count();
            if nft::count_entries(&listing) != base_rules + self.plan.ruleset_size() {
                return false;
            }
        }
        *self.last_listing.get_or_insert_with(|| listing.clone()) == listing
    }

    /// The backoff after another failure.
    pub fn next_delay(&mut self) -> Duration {
        self.backoff.next_delay()
    }

    fn span(&self, triggers: &Triggers) -> tracing::Span {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let (parent, links) = parent(triggers, &self.handled, now, self.trace_window);
        span("sync rules").kind(Kind::Consumer).parent(parent).links(&links).start()
    }

    /// Runs after this mode's rules are in place, so that Services keep working during a switch.
    async fn remove_other_mode(&mut self) {
        if self.other_mode_removed {
            return;
        }
        let other = self.mode.other();
        match other.remove_rules(&self.options).await {
            Ok(()) => self.other_mode_removed = true,
            Err(error) => {
                tracing::warn!(%error, "failed to remove the rules of {other} mode; retrying at the next sync")
            }
        }
    }

    fn publish_health_checks(&mut self) {
        if !std::mem::replace(&mut self.checks_published, true) {
            self.health_checks.send_replace(self.plan.health_checks());
        }
        // The server reads a check on each request, so it is notified only of added and removed addresses.
        let changes = self.plan.take_health_check_changes();
        self.health_checks.send_if_modified(|checks| changes.apply(checks));
    }

    async fn clean_conntrack(&mut self) {
        let changed = self.plan.take_udp_changes();
        let services = if self.cleanup_failed && !changed.is_empty() { self.plan.udp_services() } else { changed };
        let cleaned = conntrack::clean(&services).await;
        if !services.is_empty() {
            self.cleanup_failed = cleaned.is_err();
        }
        match cleaned {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "removed stale UDP conntrack entries"),
            // Only old flows are misdirected, until their entries expire.
            Err(error) => tracing::warn!(%error, "failed to clean up conntrack entries"),
        }
    }
}

/// The delays between failed syncs.
pub(crate) fn retry_backoff() -> Backoff {
    Backoff::new(MIN_BACKOFF, MAX_BACKOFF).with_jitter(0.0)
}
