//! A controller's unfinished work, which a dispatcher that panicked leaves to the next one.
//!
//! A resync could not rebuild it: the key of a deleted object is in no informer, and reconciliations keep running
//! through a restart, so their keys must stay busy.

use std::collections::HashMap;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::executor::Progress;
use super::terms::Terms;
use crate::key::ObjectKey;
use crate::queue::{Queue, Work};
use crate::trigger::Triggers;

pub(super) struct Backlog {
    pub(super) queue: Queue<ObjectKey>,
    pub(super) terms: Terms,
    pub(super) in_flight: HashMap<ObjectKey, InFlight>,
    /// The reports of the tasks in flight. Each sends at most two, which bounds the channel.
    pub(super) progress: mpsc::UnboundedReceiver<Progress>,
    pub(super) progress_tx: mpsc::UnboundedSender<Progress>,
}

/// A key that is being reconciled, or whose writes the informers have not seen yet.
pub(super) struct InFlight {
    pub(super) task: JoinHandle<()>,
    pub(super) started: Instant,
    /// The causes of the reconciliation, until it has returned. Meanwhile it occupies a worker.
    pub(super) reconciling: Option<Triggers>,
}

impl Default for Backlog {
    fn default() -> Self {
        let (progress_tx, progress) = mpsc::unbounded_channel();
        Self { queue: Queue::default(), terms: Terms::default(), in_flight: HashMap::new(), progress, progress_tx }
    }
}

impl Backlog {
    /// Recovers from a restart, in which the one report that the previous dispatcher was handling may have been lost.
    ///
    /// Every key in progress is queued again. It stays busy only if its task is still running, since a running task has
    /// yet to report its release.
    pub(super) fn recover(&mut self, now: Instant) {
        let processing: Vec<ObjectKey> = self.queue.processing().cloned().collect();
        for key in &processing {
            let triggers = self.in_flight.get(key).and_then(|entry| entry.reconciling.clone()).unwrap_or_default();
            self.queue.add(Work { key: key.clone(), triggers }, now);
        }
        // Finished tasks are removed first, so that none of their reports can arrive after the channel has been
        // drained.
        self.in_flight.retain(|_, entry| !entry.task.is_finished());
        while let Ok(report) = self.progress.try_recv() {
            match report {
                Progress::Reconciled(key, _) => {
                    self.in_flight.entry(key).and_modify(|entry| entry.reconciling = None);
                }
                Progress::Released(key) => {
                    self.in_flight.remove(&key);
                }
            }
        }
        for key in processing.iter().filter(|key| !self.in_flight.contains_key(key)) {
            self.queue.done(key);
        }
    }

    /// The number of occupied workers.
    pub(super) fn busy_workers(&self) -> usize {
        self.in_flight.values().filter(|entry| entry.reconciling.is_some()).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(backlog: &mut Backlog, name: &str, task: Option<JoinHandle<()>>) -> ObjectKey {
        let (key, now) = (ObjectKey::cluster(name), Instant::now());
        backlog.queue.add(Work { key: key.clone(), triggers: Triggers::default() }, now);
        backlog.queue.pop().unwrap();
        if let Some(task) = task {
            backlog
                .in_flight
                .insert(key.clone(), InFlight { task, started: now, reconciling: Some(Triggers::default()) });
        }
        key
    }

    fn pop_all(backlog: &mut Backlog) -> Vec<String> {
        let mut names: Vec<_> = std::iter::from_fn(|| backlog.queue.pop()).map(|(work, _)| work.key.name).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn recovery_requeues_every_key_and_releases_those_without_a_running_task() {
        let mut backlog = Backlog::default();
        let running = start(&mut backlog, "running", Some(tokio::spawn(std::future::pending())));
        start(&mut backlog, "never-spawned", None);
        let lost = start(&mut backlog, "report-lost", Some(tokio::spawn(async {})));
        let exiting = start(&mut backlog, "exiting", Some(tokio::spawn(std::future::pending())));
        backlog.progress_tx.send(Progress::Released(exiting)).unwrap();
        while !backlog.in_flight[&lost].task.is_finished() {
            tokio::task::yield_now().await;
        }

        backlog.recover(Instant::now());

        assert_eq!(pop_all(&mut backlog), ["exiting", "never-spawned", "report-lost"]);
        assert_eq!(backlog.busy_workers(), 1);
        backlog.queue.done(&running);
        assert_eq!(pop_all(&mut backlog), ["running"]);
    }
}
