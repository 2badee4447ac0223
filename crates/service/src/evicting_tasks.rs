//! A bounded set of tasks that evicts the oldest. Dropping it aborts them all.

use std::collections::VecDeque;
use std::future::Future;

use tokio::task::AbortHandle;

/// Runs one task per client. At the limit it aborts the oldest, so that slow, malicious clients cannot lock others out.
#[derive(Debug)]
pub(crate) struct EvictingTasks {
    running: VecDeque<AbortHandle>,
    limit: usize,
}

impl EvictingTasks {
    /// Runs at most `limit` tasks at a time.
    pub(crate) fn new(limit: usize) -> Self {
        Self { running: VecDeque::new(), limit }
    }

    /// Spawns a task.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        if self.running.len() >= self.limit {
            self.running.retain(|task| !task.is_finished());
        }
        if self.running.len() >= self.limit
            && let Some(oldest) = self.running.pop_front()
        {
            tracing::debug!(limit = self.limit, "too many connections; closing the oldest");
            oldest.abort();
        }
        self.running.push_back(crate::tasks::detach(task).abort_handle());
    }
}

impl Drop for EvictingTasks {
    fn drop(&mut self) {
        self.running.iter().for_each(AbortHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn evicts_the_oldest_task() {
        let mut tasks = EvictingTasks::new(2);
        let (sender, mut dropped) = tokio::sync::mpsc::unbounded_channel();
        for number in 0..3 {
            let sender = sender.clone();
            tasks.spawn(async move {
                // Reports when it is dropped.
                struct DropGuard(u32, tokio::sync::mpsc::UnboundedSender<u32>);
                impl Drop for DropGuard {
                    fn drop(&mut self) {
                        let _ = self.1.send(self.0);
                    }
                }
                let _guard = DropGuard(number, sender);
                std::future::pending::<()>().await;
            });
            tokio::task::yield_now().await;
        }
        assert_eq!(dropped.recv().await, Some(0));
        assert!(dropped.try_recv().is_err());
    }
}
