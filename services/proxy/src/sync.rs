//! Brings the kernel's rules in line with the Services.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_client::wake::{Reacted, parent};
use trireme_client::{ObjectKey, Store, Wakes};
use trireme_telemetry::{Kind, SpanExt as _, span};

use crate::conntrack::{self, UdpServices};
use crate::health_check::{self, Checks};
use crate::mode::Rules;
use crate::plan::{Options, route};
use crate::view::{NodeView, service_ports};
use crate::{Error, Mode};

const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The objects that determine the rules.
#[derive(Clone, Debug)]
pub struct World {
    /// All Services.
    pub services: Store<Service>,
    /// All EndpointSlices.
    pub slices: Store<EndpointSlice>,
    /// This node, if it is registered.
    pub nodes: Store<Node>,
    /// Its name.
    pub node_name: String,
}

impl World {
    /// The current view of this node.
    #[must_use]
    pub fn node(&self) -> NodeView {
        NodeView::new(&self.node_name, self.nodes.get(&ObjectKey::cluster(&self.node_name)).as_deref())
    }
}

/// Whether the rules are current, for the health endpoints.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    waiting_since: Option<Instant>,
    synced: bool,
}

impl Progress {
    /// Records a change that the rules do not reflect yet.
    pub(crate) fn queued(&self) {
        self.0.lock().waiting_since.get_or_insert_with(Instant::now);
    }

    fn done(&self) {
        *self.0.lock() = Times { waiting_since: None, synced: true };
    }

    /// Fails before the first sync, and while a change has waited for longer than `limit`.
    ///
    /// # Errors
    /// Returns the reason why the proxy is unhealthy.
    pub fn check(&self, limit: Duration) -> Result<(), String> {
        let times = self.0.lock();
        match times.waiting_since {
            Some(since) if since.elapsed() > limit => Err(format!("rules are behind for {:?}", since.elapsed())),
            _ if !times.synced => Err("rules are not written yet".to_owned()),
            _ => Ok(()),
        }
    }
}

/// The only writer of the rules.
#[derive(Debug)]
pub struct Syncer {
    mode: Mode,
    options: Options,
    world: World,
    trace_window: Duration,
    progress: Progress,
    /// The rules in the kernel. `None` if unknown, which makes the next sync write them all.
    present: Option<Rules>,
    /// The kernel's listing after the last change; `None` if that failed.
    listed: Option<String>,
    /// An earlier run may have used the other mode.
    other_mode_removed: bool,
    udp: UdpServices,
    health_checks: watch::Sender<Checks>,
    reacted: Reacted,
    backoff: Duration,
}

/// The released name of [`Syncer`].
pub type Keeper = Syncer;

impl Syncer {
    /// A syncer in nftables mode, whose first sync replaces whatever rules it finds.
    #[must_use]
    pub fn new(options: Options, world: World, trace_window: Duration, progress: Progress) -> Self {
        Self {
            mode: Mode::default(),
            options,
            world,
            trace_window,
            progress,
            present: None,
            listed: None,
            other_mode_removed: false,
            udp: UdpServices::default(),
            health_checks: watch::Sender::default(),
            reacted: Reacted::default(),
            backoff: Duration::ZERO,
        }
    }

    /// Sets the proxy mode.
    #[must_use]
    pub fn with_mode(self, mode: Mode) -> Self {
        Self { mode, present: None, other_mode_removed: false, ..self }
    }

    /// Replaces the stores. For tests, whose stores are immutable.
    #[must_use]
    pub fn seeing(self, world: World) -> Self {
        Self { world, ..self }
    }

    /// Publishes the health check node ports there, each time after the rules have changed.
    pub(crate) fn with_health_checks(self, health_checks: watch::Sender<Checks>) -> Self {
        Self { health_checks, ..self }
    }

    /// Makes the next sync write all rules, because another program has changed them.
    pub fn distrust(&mut self) {
        self.present = None;
    }

    /// Brings the rules up to date, and returns the number of transactions: 0 if they were current.
    ///
    /// # Errors
    /// The kernel rejected the rules, or the mode's tools cannot be run.
    pub async fn sync(&mut self, wakes: &Wakes) -> Result<usize, Error> {
        let started = Instant::now();
        let node = self.world.node();
        let services = self.world.services.list();
        let ports = service_ports(&services, &self.world.slices.list(), &node);
        let wanted = self.mode.render(&route(&ports, &node, &self.options), &self.options);
        // Stays unknown if this sync fails.
        let present = self.present.take();
        let script = wanted.script(present.as_ref(), &self.options).await?;
        if !script.is_empty() {
            let span = self.span(wakes);
            span.attribute("trireme.service_ports", i64::try_from(ports.len()).unwrap_or(i64::MAX));
            if let Err(error) = self.mode.apply(&script, present.is_none()).instrument(span.clone()).await {
                span.fail(error.to_string());
                return Err(error);
            }
            self.reacted.note(wakes);
            metrics::histogram!("kubeproxy_sync_proxy_rules_duration_seconds").record(started.elapsed().as_secs_f64());
            span.in_scope(|| {
                tracing::info!(service_ports = ports.len(), bytes = script.len(), took = ?started.elapsed(), "rules changed");
            });
        }
        self.present = Some(wanted);
        self.remove_other_mode().await;
        self.health_checks.send_replace(health_check::plan(&services, &ports, &node, &self.options.node_ports));
        self.clean_connections(UdpServices::new(&ports, &node)).await;
        self.progress.done();
        self.backoff = Duration::ZERO;
        if script.is_empty() {
            return Ok(0);
        }
        // Listed at once, so that any later change is noticed.
        self.listed = self.mode.listing(&self.options).await.ok();
        Ok(1)
    }

    /// Whether the kernel still has the rules that it had after the last change.
    pub async fn verify(&mut self) -> bool {
        self.remove_other_mode().await;
        match self.mode.listing(&self.options).await {
            Ok(listing) => *self.listed.get_or_insert_with(|| listing.clone()) == listing,
            Err(error) => {
                tracing::debug!(%error, "failed to list the rules");
                false
            }
        }
    }

    /// The backoff after another failure.
    pub fn next_pause(&mut self) -> Duration {
        self.backoff = next_backoff(self.backoff);
        self.backoff
    }

    fn span(&self, wakes: &Wakes) -> tracing::Span {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let (parent, links) = parent(wakes, &self.reacted, now, self.trace_window);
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

    async fn clean_connections(&mut self, udp: UdpServices) {
        if udp == self.udp {
            return;
        }
        match conntrack::clean(&udp).await {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "removed stale UDP conntrack entries"),
            // Only old flows are misdirected, until their entries expire.
            Err(error) => tracing::warn!(%error, "failed to clean up conntrack entries"),
        }
        self.udp = udp;
    }
}

/// The delay after a failure, given that after the previous one.
pub(crate) fn next_backoff(previous: Duration) -> Duration {
    (previous * 2).clamp(MIN_BACKOFF, MAX_BACKOFF)
}
