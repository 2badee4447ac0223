//! A load generator that records its history, and a checker for that history.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::support::{Client, shared};

/// An acknowledged swap of the register, with its old and new revisions.
#[derive(Debug, Clone, Copy)]
struct Swap {
    from: i64,
    to: i64,
}

/// The history that the clients observed.
#[derive(Debug, Default)]
pub(crate) struct Record {
    swaps: Vec<Swap>,
    /// The keys that were acknowledged, and their revisions.
    pub(crate) puts: Vec<(String, i64)>,
    /// When acknowledged writes began and ended.
    pub(crate) acknowledged: Vec<(Instant, Instant)>,
    /// The longest latency of any request, successful or not.
    pub(crate) max_latency: Duration,
    pub(crate) refused: usize,
    faults: Vec<String>,
}

/// Clients that generate load until stopped.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
    record: Arc<tokio::sync::Mutex<Record>>,
}

const REGISTER: &str = "register";

impl Load {
    /// Each client swaps one shared register and puts keys of its own.
    pub(crate) fn start(clients: Vec<Client>) -> Self {
        let (stop, record) = (Arc::new(AtomicBool::new(false)), shared(Record::default()));
        let newest = Arc::new(AtomicI64::new(0));
        let mut tasks = JoinSet::new();
        for (i, client) in clients.into_iter().enumerate() {
            let (stop, record, newest) = (stop.clone(), record.clone(), newest.clone());
            tasks.spawn(async move {
                for n in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    step(&client, i, n, &record, &newest, &stop).await;
                }
            });
        }
        Self { stop, tasks, record }
    }

    async fn acknowledged(&self) -> usize {
        self.record.lock().await.acknowledged.len()
    }

    /// Waits until more than `more` further writes are acknowledged.
    pub(crate) async fn wait_for_progress(&self, more: usize) {
        let before = self.acknowledged().await;
        poll::found("writes to go on", TIMEOUT, async || (self.acknowledged().await > before + more).then_some(()))
            .await
            .unwrap();
    }

    pub(crate) async fn stop(mut self) -> Record {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(client) = self.tasks.join_next().await {
            client.unwrap();
        }
        std::mem::take(&mut *self.record.lock().await)
    }
}

async fn step(
    client: &Client,
    i: usize,
    n: u64,
    record: &tokio::sync::Mutex<Record>,
    newest: &AtomicI64,
    stop: &AtomicBool,
) {
    let limit = Duration::from_secs(10);
    let read = poll::found("a response to a read", TIMEOUT, async || {
        if stop.load(Ordering::Relaxed) {
            return Some(None);
        }
        // A read must reflect every write that was acknowledged to any client before it began.
        let floor = newest.load(Ordering::SeqCst);
        let sent = Instant::now();
        let response = tokio::time::timeout(limit, client.get(REGISTER)).await;
        record.lock().await.waited(sent);
        match response {
            Ok(Ok(kv)) => Some(Some((floor, kv.map_or(0, |kv| kv.mod_revision)))),
            _ => {
                record.lock().await.refused += 1;
                None
            }
        }
    });
    let Some((floor, seen)) = read.await.unwrap() else { return };
    if seen < floor {
        record.lock().await.faults.push(format!("a read saw {seen} after {floor} was acknowledged"));
    }
    let started = Instant::now();
    let response = tokio::time::timeout(limit, client.swap(REGISTER, seen, format!("{i}-{n}"))).await;
    record.lock().await.waited(started);
    match response {
        Ok(Ok(Ok(to))) => {
            newest.fetch_max(to, Ordering::SeqCst);
            let mut record = record.lock().await;
            record.swaps.push(Swap { from: seen, to });
            record.acknowledged.push((started, Instant::now()));
        }
        Ok(Ok(Err(_))) => {}
        _ => {
            record.lock().await.refused += 1;
            return;
        }
    }
    let key = format!("load/{i}/{n}");
    let started = Instant::now();
    let response = tokio::time::timeout(limit, client.put(&key, vec![b'v'; 200])).await;
    record.lock().await.waited(started);
    match response {
        Ok(Ok(revision)) => {
            let mut record = record.lock().await;
            record.puts.push((key, revision));
            record.acknowledged.push((started, Instant::now()));
        }
        _ => record.lock().await.refused += 1,
    }
}

impl Record {
    fn waited(&mut self, since: Instant) {
        self.max_latency = self.max_latency.max(since.elapsed());
    }

    /// Checks the history against the store's final contents.
    pub(crate) async fn verify(&self, client: &Client) {
        assert!(self.faults.is_empty(), "{:?}", self.faults);
        let kvs = client.list("load/", false).await.unwrap().kvs;
        let stored: std::collections::HashMap<_, _> = kvs.iter().map(|kv| (kv.key.to_vec(), kv.mod_revision)).collect();
        for (key, revision) in &self.puts {
            assert_eq!(stored.get(key.as_bytes()), Some(revision), "{key} was acknowledged");
        }
        // No two swaps replaced the same revision, and revisions are unique.
        let mut froms: Vec<_> = self.swaps.iter().map(|s| s.from).collect();
        let mut tos: Vec<_> = self.swaps.iter().map(|s| s.to).chain(self.puts.iter().map(|(_, r)| *r)).collect();
        for list in [&mut froms, &mut tos] {
            let count = list.len();
            list.sort_unstable();
            list.dedup();
            assert_eq!(list.len(), count);
        }
        assert!(self.swaps.iter().all(|s| s.from < s.to));
        let last = client.get(REGISTER).await.unwrap().unwrap();
        assert!(self.swaps.iter().all(|s| s.to <= last.mod_revision));
    }

    /// The time from `moment` until the first acknowledgement of a write that began after it.
    pub(crate) fn resumed_after(&self, moment: Instant) -> Duration {
        let later = self.acknowledged.iter().filter(|(started, _)| *started >= moment);
        later.map(|(_, ended)| *ended - moment).min().expect("a write after the moment")
    }
}
