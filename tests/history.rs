//! Records the responses to writers and the events of a watcher, and checks them against each other.
//!
//! Writers continuously create, update and delete their own ConfigMaps, and record every acknowledgement with its
//! resourceVersion. A failed request has an unknown outcome. The watcher resumes at its last resourceVersion whenever
//! its stream closes.

mod check;

use std::{
    collections::BTreeMap,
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

use self::check::{ObservedEvent, WriteOutcome, verify};

const NAMESPACE: &str = "default";
const LABEL: &str = "history=yes";
/// How long to wait for writers and the watcher to make progress.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest that the API server may be unavailable under any fault.
const MAX_OUTAGE: Duration = Duration::from_secs(300);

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
        let _already_installed = trireme_service::tls::ring_provider().install_default();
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
