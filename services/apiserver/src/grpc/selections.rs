//! The selections (watches) multiplexed on one gRPC stream, by their client-assigned IDs.

use std::collections::HashMap;

use tokio::sync::{oneshot, watch};
use tokio::task::{self, JoinSet};
use trireme_machinery::status::Status;

/// The number of progress requests that a selection has received. It is a count and not a queue, so that a selection
/// that is busy never blocks the stream. The channel closes when the selection is closed.
pub(super) type ProgressRequests = watch::Receiver<u64>;

/// Runs each selection as a task. The tasks end when this is dropped.
pub(super) struct Selections {
    /// The latest selection for each id.
    latest: HashMap<u64, Selection>,
    running: JoinSet<u64>,
    max_running: usize,
}

struct Selection {
    task: task::Id,
    /// Dropped to close the selection.
    progress_requests: Option<watch::Sender<u64>>,
    /// Ready once it has sent its last event.
    done: oneshot::Receiver<()>,
}

impl Selections {
    /// Creates an empty set that allows at most `max` concurrent selections.
    pub(super) fn new(max: usize) -> Self {
        Self { latest: HashMap::new(), running: JoinSet::new(), max_running: max }
    }

    /// Starts `work`, which receives the progress requests and ends when their channel closes. An existing selection
    /// with the same id is closed, and sends its last event before the new one starts.
    pub(super) fn open<F>(&mut self, id: u64, work: impl FnOnce(ProgressRequests) -> F) -> Result<(), Status>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.close(id);
        self.reap_finished();
        if self.running.len() >= self.max_running {
            return Err(Status::too_many_requests(
                format!("a stream may have at most {} selections", self.max_running),
                1,
            ));
        }
        let previous = self.latest.remove(&id);
        let ((progress_requests, progress_rx), (done_tx, done)) = (watch::channel(0), oneshot::channel());
        // Boxed, because the task would otherwise reserve space for it twice.
        let work = Box::pin(work(progress_rx));
        let task = self.running.spawn(async move {
            if let Some(previous) = previous {
                let _ = previous.done.await;
            }
            work.await;
            drop(done_tx);
            id
        });
        self.latest.insert(id, Selection { task: task.id(), progress_requests: Some(progress_requests), done });
        Ok(())
    }

    /// Closes a selection.
    pub(super) fn close(&mut self, id: u64) {
        if let Some(selection) = self.latest.get_mut(&id) {
            selection.progress_requests = None;
        }
    }

    /// Requests progress from a selection.
    pub(super) fn request_progress(&self, id: u64) {
        if let Some(Selection { progress_requests: Some(progress_requests), .. }) = self.latest.get(&id) {
            progress_requests.send_modify(|count| *count += 1);
        }
    }

    fn reap_finished(&mut self) {
        while let Some(result) = self.running.try_join_next_with_id() {
            if let Ok((task, id)) = result
                && self.latest.get(&id).is_some_and(|selection| selection.task == task)
            {
                self.latest.remove(&id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reuses_ids_in_order_and_limits_selections() {
        let (log, mut log_rx) = tokio::sync::mpsc::unbounded_channel();
        let work = |name: &'static str| {
            let log = log.clone();
            move |mut progress_requests: ProgressRequests| async move {
                while progress_requests.changed().await.is_ok() {
                    log.send((name, "progress")).unwrap();
                }
                task::yield_now().await;
                log.send((name, "closed")).unwrap();
            }
        };
        let mut selections = Selections::new(2);
        selections.open(1, work("old")).unwrap();
        selections.open(1, work("new")).unwrap();
        assert_eq!(selections.open(2, work("other")).unwrap_err().code, 429);
        selections.request_progress(1);
        assert_eq!([log_rx.recv().await, log_rx.recv().await], [Some(("old", "closed")), Some(("new", "progress"))]);
        // The old selection frees its slot when it ends, without affecting the new one.
        selections.open(2, work("other")).unwrap();
        selections.request_progress(1);
        assert_eq!(log_rx.recv().await, Some(("new", "progress")));
    }
}
