//! A load generator that records its history, and a checker for that history.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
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
pub(crate) struct History {
    swaps: Vec<Swap>,
    /// The keys that were acknowledged, and their revisions.
    pub(crate) puts: Vec<(String, i64)>,
    /// The number of acknowledged writes.
    pub(crate) acknowledged: usize,
    /// The number of requests that waited until the store's or the client's timeout.
    pub(crate) timed_out: usize,
    pub(crate) failed: usize,
    violations: Vec<String>,
}

/// Clients that generate load until stopped.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
    history: Arc<tokio::sync::Mutex<History>>,
}

const REGISTER_KEY: &str = "register";

impl Load {
    /// Each client swaps one shared register and puts keys of its own.
    pub(crate) fn start(clients: Vec<Client>) -> Self {
        let (stop, history) = (Arc::new(AtomicBool::new(false)), shared(History::default()));
        let max_revision = Arc::new(AtomicI64::new(0));
        let mut tasks = JoinSet::new();
        for (i, client) in clients.into_iter().enumerate() {
            let (stop, history, max_revision) = (stop.clone(), history.clone(), max_revision.clone());
            tasks.spawn(async move {
                for n in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    step(&client, i, n, &history, &max_revision, &stop).await;
                }
            });
        }
        Self { stop, tasks, history }
    }

    async fn acknowledged(&self) -> usize {
        self.history.lock().await.acknowledged
    }

    /// Waits until more than `count` additional writes are acknowledged.
    pub(crate) async fn wait_for_progress(&self, count: usize) {
        let before = self.acknowledged().await;
        poll::until_some("writes to make progress", TIMEOUT, async || {
            (self.acknowledged().await > before + count).then_some(())
        })
        .await
        .unwrap();
    }

    pub(crate) async fn stop(mut self) -> History {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(result) = self.tasks.join_next().await {
            result.unwrap();
        }
        std::mem::take(&mut *self.history.lock().await)
    }
}

async fn step(
    client: &Client,
    i: usize,
    n: u64,
    history: &tokio::sync::Mutex<History>,
    max_revision: &AtomicI64,
    stop: &AtomicBool,
) {
    let timeout = Duration::from_secs(10);
    let read = poll::until_some("a response to a read", TIMEOUT, async || {
        if stop.load(Ordering::Relaxed) {
            return Some(None);
        }
        // A read must reflect every write that was acknowledged to any client before it began.
        let floor = max_revision.load(Ordering::SeqCst);
        let response = tokio::time::timeout(timeout, client.get(REGISTER_KEY)).await;
        history.lock().await.record_timeout(&response);
        match response {
            Ok(Ok(kv)) => Some(Some((floor, kv.map_or(0, |kv| kv.mod_revision)))),
            _ => {
                history.lock().await.failed += 1;
                None
            }
        }
    });
    let Some((floor, seen)) = read.await.unwrap() else { return };
    if seen < floor {
        history.lock().await.violations.push(format!("a read saw {seen} after {floor} was acknowledged"));
    }
    let response = tokio::time::timeout(timeout, client.compare_and_swap(REGISTER_KEY, seen, format!("{i}-{n}"))).await;
    history.lock().await.record_timeout(&response);
    match response {
        Ok(Ok(Ok(to))) => {
            max_revision.fetch_max(to, Ordering::SeqCst);
            let mut history = history.lock().await;
            history.swaps.push(Swap { from: seen, to });
            history.acknowledged += 1;
        }
        Ok(Ok(Err(_))) => {}
        _ => {
            history.lock().await.failed += 1;
            return;
        }
    }
    let key = format!("load/{i}/{n}");
    let response = tokio::time::timeout(timeout, client.put(&key, vec![b'v'; 200])).await;
    history.lock().await.record_timeout(&response);
    match response {
        Ok(Ok(revision)) => {
            let mut history = history.lock().await;
            history.puts.push((key, revision));
            history.acknowledged += 1;
        }
        _ => history.lock().await.failed += 1,
    }
}

impl History {
    fn record_timeout<T>(&mut self, response: &Result<Result<T, tonic::Status>, Elapsed>) {
        let timed_out = match response {
            Ok(result) => result.as_ref().is_err_and(|status| status.message() == "etcdserver: request timed out"),
            Err(_) => true,
        };
        self.timed_out += usize::from(timed_out);
    }

    /// Checks the history against the store's final contents.
    pub(crate) async fn verify(&self, client: &Client) {
        assert!(self.violations.is_empty(), "{:?}", self.violations);
        let kvs = client.list("load/", false).await.unwrap().kvs;
        let stored: std::collections::HashMap<_, _> = kvs.iter().map(|kv| (kv.key.to_vec(), kv.mod_revision)).collect();
        for (key, revision) in &self.puts {
            assert_eq!(stored.get(key.as_bytes()), Some(revision), "{key} was acknowledged");
        }
        // No two swaps replaced the same revision, and revisions are unique.
        let mut old_revisions: Vec<_> = self.swaps.iter().map(|s| s.from).collect();
        let mut new_revisions: Vec<_> =
            self.swaps.iter().map(|s| s.to).chain(self.puts.iter().map(|(_, r)| *r)).collect();
        for list in [&mut old_revisions, &mut new_revisions] {
            let count = list.len();
            list.sort_unstable();
            list.dedup();
            assert_eq!(list.len(), count);
        }
        assert!(self.swaps.iter().all(|s| s.from < s.to));
        let last = client.get(REGISTER_KEY).await.unwrap().unwrap();
        assert!(self.swaps.iter().all(|s| s.to <= last.mod_revision));
    }
}
