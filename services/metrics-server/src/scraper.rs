//! The actor that schedules scrapes and owns each node's history.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use anyhow::Context as _;
use futures::future::LocalBoxFuture;
use trireme_client::Store;
use trireme_service::actor::{self, Address, Limits};

use crate::history::History;
use crate::kubelet::KubeletClient;
use crate::objects::Node;
use crate::samples::Samples;

/// The shortest interval between checks for nodes that are due.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// A failed scrape is retried this soon, so that a node that starts does not wait a whole interval.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// How many more scrapes than average a tick may start. The limit spreads a large cluster over the interval.
const BURST: usize = 32;

/// The history of each node whose last scrape succeeded, by name.
pub(crate) type Histories = Arc<HashMap<String, Arc<History>>>;

/// Requests a snapshot of the histories.
#[derive(Message)]
#[rtype(result = "Histories")]
pub(crate) struct Snapshot;

/// Fetches the samples of the kubelet at an address.
pub(crate) trait Source: Clone + Send + Unpin + 'static {
    fn fetch(&self, address: String) -> LocalBoxFuture<'static, anyhow::Result<Samples>>;
}

pub(crate) struct Scraper<S = KubeletClient> {
    source: S,
    nodes: Store<Node>,
    resolution: Duration,
    targets: HashMap<String, Target>,
    histories: Histories,
}

#[derive(Default)]
struct Target {
    is_in_flight: bool,
    is_failing: bool,
    last_started: Option<Instant>,
}

impl Target {
    /// Zero during a scrape, since the time depends on its outcome.
    fn time_until_due(&self, resolution: Duration) -> Duration {
        let interval = if self.is_failing { resolution.min(RETRY_DELAY) } else { resolution };
        let started = self.last_started.filter(|_| !self.is_in_flight);
        started.map_or(Duration::ZERO, |started| interval.saturating_sub(started.elapsed()))
    }

    fn is_due(&self, resolution: Duration) -> bool {
        // Rounds to the nearest tick; otherwise jitter would add a whole one to most intervals.
        !self.is_in_flight && self.time_until_due(resolution) <= TICK_INTERVAL / 2
    }
}

impl<S: Source> Scraper<S> {
    pub(crate) fn start(source: S, nodes: Store<Node>, resolution: Duration) -> Address<Self> {
        let factory = move || Self {
            source: source.clone(),
            nodes: nodes.clone(),
            resolution,
            targets: HashMap::new(),
            histories: Histories::default(),
        };
        actor::spawn("scraper", factory, Limits::default())
    }

    fn tick(&mut self, context: &mut Context<Self>) {
        self.forget_deleted_nodes();
        let mut nodes = self.nodes.list();
        let limit = BURST + (nodes.len() as f64 * TICK_INTERVAL.div_duration_f64(self.resolution)) as usize;
        nodes.retain(|node| self.targets.get(&node.metadata.name).is_none_or(|target| target.is_due(self.resolution)));
        // Longest wait first, so that the retries of dead nodes cannot starve the others.
        nodes.sort_by_cached_key(|node| self.targets.get(&node.metadata.name).and_then(|target| target.last_started));
        for node in nodes.iter().take(limit) {
            self.scrape(node, context);
        }
        metrics::gauge!("metrics_server_scraped_nodes").set(self.histories.len() as f64);
        // Without a known node, the first is expected soon.
        let wait = self.targets.values().map(|target| target.time_until_due(self.resolution)).min();
        context.run_later(wait.unwrap_or_default().clamp(TICK_INTERVAL, RETRY_DELAY), Self::tick);
    }

    fn forget_deleted_nodes(&mut self) {
        self.targets.retain(|name, _| {
            let exists = self.nodes.find("", name).is_some();
            if !exists {
                Arc::make_mut(&mut self.histories).remove(name);
            }
            exists
        });
    }

    fn scrape(&mut self, node: &Node, context: &mut Context<Self>) {
        let (name, started) = (node.metadata.name.clone(), Instant::now());
        let target = self.targets.entry(name.clone()).or_default();
        target.is_in_flight = true;
        target.last_started = Some(started);
        let fetch = node.kubelet_address().map(|address| self.source.fetch(address));
        let scrape = async move { fetch.context("the Node has no usable address")?.await };
        context.spawn(scrape.into_actor(self).map(move |result, scraper, _| {
            metrics::histogram!("metrics_server_kubelet_request_duration_seconds").record(started.elapsed());
            metrics::counter!("metrics_server_kubelet_request_total", "success" => result.is_ok().to_string())
                .increment(1);
            scraper.record(name, result);
        }));
    }

    fn record(&mut self, node: String, result: anyhow::Result<Samples>) {
        let Some(target) = self.targets.get_mut(&node) else { return };
        target.is_in_flight = false;
        let was_failing = std::mem::replace(&mut target.is_failing, result.is_err());
        let histories = Arc::make_mut(&mut self.histories);
        // After a failure the node has no metrics: an autoscaler must not act on outdated ones.
        let history = histories.remove(&node).unwrap_or_default();
        match result {
            Ok(samples) => {
                if was_failing {
                    tracing::info!(node, "scraping succeeded again");
                }
                histories.insert(node, Arc::new(history.with_samples(samples, self.resolution)));
            }
            Err(error) if was_failing => tracing::debug!(node, "failed to scrape node: {error:#}"),
            Err(error) => tracing::warn!(node, "failed to scrape node: {error:#}"),
        }
    }
}

impl<S: Source> Actor for Scraper<S> {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.run_later(TICK_INTERVAL, Self::tick);
    }
}

impl<S: Source> Handler<Snapshot> for Scraper<S> {
    type Result = Histories;

    fn handle(&mut self, _: Snapshot, _: &mut Context<Self>) -> Histories {
        self.histories.clone()
    }
}

impl Source for KubeletClient {
    fn fetch(&self, address: String) -> LocalBoxFuture<'static, anyhow::Result<Samples>> {
        let client = self.clone();
        Box::pin(async move { client.scrape(&address).await })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    /// The kubelet of `hung` never responds; the other one does until it is stopped.
    #[derive(Clone, Default)]
    struct FakeKubelets {
        stopped: Arc<AtomicBool>,
    }

    impl Source for FakeKubelets {
        fn fetch(&self, address: String) -> LocalBoxFuture<'static, anyhow::Result<Samples>> {
            let stopped = self.stopped.load(Ordering::Relaxed);
            Box::pin(async move {
                if address.starts_with("hung") {
                    std::future::pending::<()>().await;
                }
                anyhow::ensure!(!stopped, "connection refused");
                Samples::parse("node_cpu_usage_seconds_total 1\nnode_memory_working_set_bytes 1", Timestamp::now())
            })
        }
    }

    async fn wait_until(scraper: &Address<Scraper<FakeKubelets>>, condition: impl Fn(&Histories) -> bool) {
        let poll = async {
            while !condition(&scraper.send(Snapshot).await.unwrap()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
    }

    #[tokio::test]
    async fn a_hung_node_delays_no_other_and_a_failed_scrape_drops_the_metrics() {
        let nodes = ["hung", "working"].map(|name| {
            let node =
                json!({"metadata": {"name": name}, "status": {"addresses": [{"type": "Hostname", "address": name}]}});
            serde_json::from_value(node).unwrap()
        });
        let kubelets = FakeKubelets::default();
        let scraper = Scraper::start(kubelets.clone(), Store::of(Vec::new(), nodes), TICK_INTERVAL);
        wait_until(&scraper, |histories| histories.get("working").is_some_and(|history| history.node().is_some()))
            .await;
        kubelets.stopped.store(true, Ordering::Relaxed);
        wait_until(&scraper, |histories| histories.is_empty()).await;
    }

    #[tokio::test]
    async fn scraping_resumes_after_a_panic() {
        let node = json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "Hostname", "address": "n"}]}});
        let nodes = Store::of(Vec::new(), [serde_json::from_value(node).unwrap()]);
        let scraper = Scraper::start(FakeKubelets::default(), nodes, TICK_INTERVAL);
        let has_usage = |histories: &Histories| histories.get("n").is_some_and(|history| history.node().is_some());
        wait_until(&scraper, has_usage).await;
        // The new actor has no history, so it needs two more scrapes for a CPU rate.
        scraper.inject_panic().await;
        wait_until(&scraper, has_usage).await;
    }
}
