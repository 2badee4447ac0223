//! Records the responses to writers and the events of a watcher, and checks them against each other.
//!
//! Writers continuously create, update and delete their own ConfigMaps, and record every acknowledgement with its
//! resourceVersion. A failed request has an unknown outcome. The watcher resumes at its last resourceVersion whenever
//! its stream closes. The check requires that every acknowledged write was seen exactly once and in order, that any
//! other event can stem from a request with an unknown outcome, and that the final state is that of the last write.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, pin_mut};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, Config, ResourceExt as _,
    api::{DeleteParams, ListParams, PostParams, WatchEvent, WatchParams},
    config::{KubeConfigOptions, Kubeconfig},
};
use trireme_testkit::poll;

const NAMESPACE: &str = "default";
const LABEL: &str = "history=yes";
/// How long to wait for writers and the watcher to make progress.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest that the API server may be unavailable under any fault.
const MAX_OUTAGE: Duration = Duration::from_secs(300);

/// The outcome of a write, as its writer saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum WriteOutcome {
    /// Acknowledged at this resourceVersion, with this counter.
    Acknowledged { version: u64, counter: u64 },
    /// Deleted. The response to a deletion does not include its revision.
    Deleted,
    /// The outcome is unknown.
    Unknown,
}

/// An event that the watcher received.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ObservedEvent {
    version: u64,
    name: String,
    counter: Option<u64>,
}

/// Running writers and a watcher.
pub struct History {
    stop: Arc<AtomicBool>,
    outcomes: Arc<Mutex<BTreeMap<String, Vec<WriteOutcome>>>>,
    seen: Arc<Mutex<Vec<ObservedEvent>>>,
    runtime: tokio::runtime::Runtime,
    client: Client,
    tasks: Vec<tokio::task::JoinHandle<anyhow::Result<()>>>,
}

impl History {
    /// Starts `writers` writers and a watcher.
    ///
    /// # Errors
    /// The API server does not respond.
    pub fn start(kubeconfig: &std::path::Path, writers: usize) -> anyhow::Result<Self> {
        // Installing it a second time fails harmlessly.
        let _already_installed = rustls::crypto::ring::default_provider().install_default();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let client = runtime.block_on(client(kubeconfig))?;
        let mut history = Self {
            stop: Arc::default(),
            outcomes: Arc::default(),
            seen: Arc::default(),
            runtime,
            client,
            tasks: Vec::new(),
        };
        let api: Api<ConfigMap> = Api::namespaced(history.client.clone(), NAMESPACE);
        let list = history.runtime.block_on(api.list(&ListParams::default().labels(LABEL)))?;
        let start = list.metadata.resource_version.context("resourceVersion of the list")?;
        let (stop, seen) = (history.stop.clone(), history.seen.clone());
        history.tasks.push(history.runtime.spawn(watch(api.clone(), start, stop, seen)));
        for writer in 0..writers {
            let (api, stop) = (api.clone(), history.stop.clone());
            let outcomes = history.outcomes.clone();
            history.tasks.push(history.runtime.spawn(write(api, format!("history-{writer}"), stop, outcomes)));
        }
        Ok(history)
    }

    /// How many writes were acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        self.outcomes.lock().unwrap().values().flatten().filter(|outcome| **outcome != WriteOutcome::Unknown).count()
    }

    /// Waits for twenty more acknowledged writes.
    ///
    /// # Errors
    /// They are not acknowledged within a minute.
    pub fn wait_for_writes(&self) -> anyhow::Result<()> {
        let before = self.acknowledged();
        poll::until("writes continue", WAIT_TIMEOUT, || {
            let new_writes = self.acknowledged() - before;
            if new_writes < 20 { bail!("only {new_writes} new writes") } else { Ok(()) }
        })
    }

    /// Waits until the watcher has seen everything that is acknowledged by now.
    ///
    /// # Errors
    /// The watcher does not catch up within a minute.
    pub fn wait_for_watcher(&self) -> anyhow::Result<()> {
        let version = |outcome: &WriteOutcome| {
            if let WriteOutcome::Acknowledged { version, .. } = outcome { Some(*version) } else { None }
        };
        let newest = self.outcomes.lock().unwrap().values().flatten().filter_map(version).max().unwrap_or_default();
        poll::until("the watcher catches up", WAIT_TIMEOUT, || {
            let seen = self.seen.lock().unwrap().last().map_or(0, |s| s.version);
            if seen < newest { bail!("the watcher is at {seen}, {newest} was acknowledged") } else { Ok(()) }
        })
    }

    /// Stops everything and checks the history. Returns the number of acknowledged writes.
    ///
    /// # Errors
    /// A write was lost or duplicated, or an event has no write.
    pub fn verify(mut self) -> anyhow::Result<usize> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), NAMESPACE);
        self.stop.store(true, Ordering::Relaxed);
        let tasks = std::mem::take(&mut self.tasks);
        let mut tasks = tasks.into_iter();
        let watcher = tasks.next().context("watcher")?;
        for task in tasks {
            self.runtime.block_on(task)??;
        }
        // A final write, whose event marks the end of the history.
        let marker = ConfigMap { metadata: object_meta("history-end"), ..ConfigMap::default() };
        let marker = self.runtime.block_on(api.create(&PostParams::default(), &marker))?;
        let end = version(&marker)?;
        poll::until("the watcher sees the end", WAIT_TIMEOUT, || {
            if self.seen.lock().unwrap().iter().all(|s| s.version < end) {
                bail!("not yet");
            }
            Ok(())
        })?;
        watcher.abort();
        let present: BTreeMap<String, u64> = self
            .runtime
            .block_on(api.list(&ListParams::default().labels(LABEL)))?
            .items
            .iter()
            .map(|c| (c.name_any(), counter(c)))
            .collect();
        let outcomes = self.outcomes.lock().unwrap().clone();
        let seen = self.seen.lock().unwrap().clone();
        verify(&outcomes, &seen, &present)?;
        Ok(outcomes.values().flatten().filter(|outcome| **outcome != WriteOutcome::Unknown).count())
    }
}

fn verify(
    outcomes: &BTreeMap<String, Vec<WriteOutcome>>,
    seen: &[ObservedEvent],
    present: &BTreeMap<String, u64>,
) -> anyhow::Result<()> {
    if let Some([a, b]) = seen.array_windows::<2>().find(|[a, b]| a.version >= b.version) {
        bail!("seen twice or out of order: {a:?}, then {b:?}");
    }
    for (name, outcomes) in outcomes {
        let seen = seen.iter().filter(|s| &s.name == name).map(|s| (s.version, s.counter)).collect();
        verify_object(outcomes, &seen, present.get(name).copied()).context(name.clone())?;
    }
    Ok(())
}

/// Checks one object's history: its writer's outcomes, its watch events and its final state.
fn verify_object(
    outcomes: &[WriteOutcome],
    seen: &BTreeMap<u64, Option<u64>>,
    present: Option<u64>,
) -> anyhow::Result<()> {
    let version = |outcome: &WriteOutcome| {
        if let WriteOutcome::Acknowledged { version, .. } = outcome { Some(*version) } else { None }
    };
    let mut accounted = BTreeSet::new();
    for (at, outcome) in outcomes.iter().enumerate() {
        match outcome {
            WriteOutcome::Acknowledged { version, counter } => {
                let Some(seen) = seen.get(version) else {
                    bail!("acknowledged at {version} and never seen by the watcher")
                };
                if *seen != Some(*counter) {
                    bail!("{counter} was acknowledged at {version}, but the watcher saw {seen:?}");
                }
                accounted.insert(*version);
            }
            WriteOutcome::Deleted => {
                // The deletion happened between the nearest writes with known revisions.
                let before = outcomes[..at].iter().rev().find_map(version).unwrap_or_default();
                let after = outcomes[at..].iter().find_map(version).unwrap_or(u64::MAX);
                let between = seen.range(before + 1..after);
                let Some((version, _)) = between.clone().find(|(v, c)| c.is_none() && !accounted.contains(*v)) else {
                    bail!("a deletion was acknowledged after {before} and before {after}, and never seen");
                };
                accounted.insert(*version);
            }
            WriteOutcome::Unknown => {}
        }
    }
    let unknown = outcomes.iter().filter(|outcome| **outcome == WriteOutcome::Unknown).count();
    let extra = seen.len() - accounted.len();
    if extra > unknown {
        bail!("the watcher saw {extra} unacknowledged writes, but only {unknown} had an unknown outcome");
    }
    match outcomes.last() {
        Some(WriteOutcome::Acknowledged { counter, version }) if present != Some(*counter) => {
            bail!("acknowledged {counter} at {version}, now {present:?}")
        }
        Some(WriteOutcome::Deleted) if present.is_some() => bail!("the deletion was acknowledged, now {present:?}"),
        _ => Ok(()),
    }
}

async fn client(kubeconfig: &std::path::Path) -> anyhow::Result<Client> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig)?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.connect_timeout = Some(Duration::from_secs(2));
    config.write_timeout = Some(Duration::from_secs(5));
    Ok(Client::try_from(config)?)
}

async fn write(
    api: Api<ConfigMap>,
    name: String,
    stop: Arc<AtomicBool>,
    outcomes: Arc<Mutex<BTreeMap<String, Vec<WriteOutcome>>>>,
) -> anyhow::Result<()> {
    let mut sequence = 0_u64;
    let record = |result: WriteOutcome| outcomes.lock().unwrap().entry(name.clone()).or_default().push(result);
    loop {
        sequence += 1;
        // `Some(None)` means that the writer was stopped.
        let current = poll::until_some("a response to a read", MAX_OUTAGE, async || {
            if stop.load(Ordering::Relaxed) {
                return Some(None);
            }
            let read = tokio::time::timeout(Duration::from_secs(5), api.get_opt(&name)).await;
            read.ok()?.ok().map(Some)
        });
        let Some(current) = current.await? else { return Ok(()) };
        let outcome = tokio::time::timeout(Duration::from_secs(8), write_once(&api, &name, current, sequence)).await;
        match outcome {
            Ok(Ok(outcome)) => record(outcome),
            // Rejected, so nothing was written.
            Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => {}
            _ => record(WriteOutcome::Unknown),
        }
    }
}

async fn write_once(
    api: &Api<ConfigMap>,
    name: &str,
    current: Option<ConfigMap>,
    sequence: u64,
) -> Result<WriteOutcome, kube::Error> {
    let data = BTreeMap::from([("counter".to_owned(), sequence.to_string())]);
    let acknowledged = |object: &ConfigMap| WriteOutcome::Acknowledged {
        version: version(object).unwrap_or_default(),
        counter: sequence,
    };
    match current {
        None => {
            let object = ConfigMap { metadata: object_meta(name), data: Some(data), ..ConfigMap::default() };
            api.create(&PostParams::default(), &object).await.map(|o| acknowledged(&o))
        }
        Some(mut object) if !sequence.is_multiple_of(7) => {
            object.data = Some(data);
            api.replace(name, &PostParams::default(), &object).await.map(|o| acknowledged(&o))
        }
        Some(_) => api.delete(name, &DeleteParams::default()).await.map(|_| WriteOutcome::Deleted),
    }
}

async fn watch(
    api: Api<ConfigMap>,
    mut last_version: String,
    stop: Arc<AtomicBool>,
    seen: Arc<Mutex<Vec<ObservedEvent>>>,
) -> anyhow::Result<()> {
    let params = WatchParams::default().labels(LABEL);
    // Runs until the history's end marker, which the check waits for.
    loop {
        let stream =
            poll::until_some("a watch", MAX_OUTAGE, async || api.watch(&params, &last_version).await.ok()).await?;
        pin_mut!(stream);
        while let Some(Ok(event)) = stream.next().await {
            let (object, counter) = match event {
                WatchEvent::Added(o) | WatchEvent::Modified(o) => {
                    let counter = counter(&o);
                    (o, Some(counter))
                }
                WatchEvent::Deleted(o) => (o, None),
                WatchEvent::Bookmark(b) => {
                    last_version = b.metadata.resource_version;
                    continue;
                }
                WatchEvent::Error(e) => bail!("the watch failed: {e:?}"),
            };
            last_version = object.resource_version().context("resourceVersion")?;
            let is_end = object.name_any() == "history-end";
            seen.lock().unwrap().push(ObservedEvent { version: version(&object)?, name: object.name_any(), counter });
            if is_end && stop.load(Ordering::Relaxed) {
                return Ok(());
            }
        }
    }
}

fn object_meta(name: &str) -> kube::core::ObjectMeta {
    kube::core::ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(BTreeMap::from([("history".to_owned(), "yes".to_owned())])),
        ..kube::core::ObjectMeta::default()
    }
}

fn version(object: &ConfigMap) -> anyhow::Result<u64> {
    Ok(object.resource_version().context("resourceVersion")?.parse()?)
}

fn counter(object: &ConfigMap) -> u64 {
    object.data.as_ref().and_then(|d| d.get("counter")?.parse().ok()).unwrap_or_default()
}

/// The checker must detect each kind of violation.
#[cfg(test)]
mod tests {
    use super::*;

    fn seen(version: u64, counter: u64) -> ObservedEvent {
        ObservedEvent { version, name: "a".into(), counter: Some(counter) }
    }

    fn outcomes(versions: &[u64]) -> BTreeMap<String, Vec<WriteOutcome>> {
        let outcomes = versions.iter().map(|v| WriteOutcome::Acknowledged { version: *v, counter: *v }).collect();
        BTreeMap::from([("a".to_owned(), outcomes)])
    }

    #[test]
    fn a_clean_history_passes() {
        let present = BTreeMap::from([("a".to_owned(), 3)]);
        verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(3, 3)], &present).unwrap();
    }

    #[test]
    fn detects_each_kind_of_violation() {
        let present = BTreeMap::from([("a".to_owned(), 3)]);
        assert!(verify(&outcomes(&[2, 3]), &[seen(3, 3)], &present).is_err(), "gap");
        assert!(
            verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(2, 2), seen(3, 3)], &present).is_err(),
            "duplicate event"
        );
        assert!(verify(&outcomes(&[3]), &[seen(2, 2), seen(3, 3)], &present).is_err(), "event without a write");
        assert!(verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(3, 2)], &present).is_err(), "wrong value");
        assert!(verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(3, 3)], &BTreeMap::new()).is_err(), "lost write");
    }

    #[test]
    fn detects_a_lost_deletion() {
        let deleted = |version| ObservedEvent { counter: None, ..seen(version, 0) };
        let outcomes = |outcome: &[WriteOutcome]| BTreeMap::from([("a".to_owned(), outcome.to_vec())]);
        let acknowledged = |version| WriteOutcome::Acknowledged { version, counter: version };
        let last = outcomes(&[acknowledged(2), WriteOutcome::Deleted]);
        verify(&last, &[seen(2, 2), deleted(3)], &BTreeMap::new()).unwrap();
        assert!(verify(&last, &[seen(2, 2)], &BTreeMap::new()).is_err(), "never seen");
        assert!(
            verify(&last, &[seen(2, 2), deleted(3)], &BTreeMap::from([("a".to_owned(), 2)])).is_err(),
            "still exists"
        );
        let between = outcomes(&[acknowledged(2), WriteOutcome::Deleted, acknowledged(5)]);
        let present = BTreeMap::from([("a".to_owned(), 5)]);
        verify(&between, &[seen(2, 2), deleted(3), seen(5, 5)], &present).unwrap();
        assert!(verify(&between, &[seen(2, 2), seen(5, 5), deleted(6)], &present).is_err(), "too late");
        let twice = outcomes(&[acknowledged(2), WriteOutcome::Deleted, WriteOutcome::Unknown, WriteOutcome::Deleted]);
        assert!(verify(&twice, &[seen(2, 2), deleted(3)], &BTreeMap::new()).is_err(), "one of two");
    }
}
