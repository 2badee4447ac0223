//! A group's Leases as a watch reports them, so that a steady group needs no lists.
//!
//! Every write is conditional, so a stale copy cannot make one unsafe. It could make a live worker look expired, though.
//! Some worker renews several times per lease duration, so a watch that stays silent is not trusted.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::Instant;

use super::encoding::name;
use crate::api::List;
use crate::decode::decode;
use crate::object::Object;
use crate::transport::{RawEvent, WatchStream};

pub(super) struct WatchedLeases {
    leases: Vec<Lease>,
    watch: WatchStream,
    /// The revision of the list or of the last event.
    revision: i64,
    /// The revision of this worker's last write.
    written_revision: i64,
    /// When the list or the last event was read.
    updated_at: Instant,
}

impl WatchedLeases {
    /// `watch` starts at the list's revision.
    pub(super) fn new(list: List<Lease>, watch: WatchStream) -> Self {
        Self { leases: list.items, watch, revision: list.revision, written_revision: 0, updated_at: Instant::now() }
    }

    /// Makes later reads require this write.
    pub(super) fn record_write(&mut self, revision: i64) {
        self.written_revision = revision;
    }

    /// Applies the events that have arrived. Returns `None` if the Leases must be listed: the watch has ended, lacks
    /// this worker's last write, or has been silent for longer than `max_silence`.
    pub(super) fn read(&mut self, max_silence: Duration) -> Option<&[Lease]> {
        loop {
            match self.watch.events.try_recv() {
                Ok(event) => self.apply(event.ok()?)?,
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return None,
            }
        }
        let is_current = self.revision >= self.written_revision && self.updated_at.elapsed() <= max_silence;
        is_current.then_some(&self.leases)
    }

    fn apply(&mut self, event: RawEvent) -> Option<()> {
        let (raw, exists) = match event {
            RawEvent::Added(raw) | RawEvent::Modified(raw) => (raw, true),
            RawEvent::Deleted(raw) => (raw, false),
            RawEvent::Bookmark(_) | RawEvent::Progress(_) => return Some(()),
        };
        let lease: Lease = decode("Lease", &raw.object).ok()?;
        self.revision = lease.revision();
        self.updated_at = Instant::now();
        self.leases.retain(|other| name(other) != name(&lease));
        self.leases.extend(exists.then_some(lease));
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::sync::mpsc;

    use super::*;
    use crate::error::Error;
    use crate::transport::RawObject;

    const MAX_SILENCE: Duration = Duration::from_secs(2);

    fn lease(name: &str, revision: i64) -> RawObject {
        let lease = json!({"metadata": {"name": name, "resourceVersion": revision.to_string()}});
        RawObject { object: lease.to_string().into(), revision, cause: Default::default() }
    }

    /// An empty group at revision 10.
    fn watched() -> (WatchedLeases, mpsc::Sender<Result<RawEvent, Error>>) {
        let (sender, events) = mpsc::channel(8);
        let list = List { items: Vec::new(), revision: 10, continue_token: None };
        (WatchedLeases::new(list, WatchStream { events, progress: None, _guard: None }), sender)
    }

    fn versions(watched: &mut WatchedLeases) -> Option<Vec<String>> {
        let version = |lease: &Lease| format!("{}@{}", name(lease), lease.revision());
        Some(watched.read(MAX_SILENCE)?.iter().map(version).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_includes_the_workers_own_write() {
        let (mut watched, events) = watched();
        watched.record_write(14);
        for event in
            [RawEvent::Added(lease("a", 11)), RawEvent::Added(lease("b", 12)), RawEvent::Deleted(lease("a", 13))]
        {
            events.try_send(Ok(event)).unwrap();
        }
        assert_eq!(versions(&mut watched), None);
        events.try_send(Ok(RawEvent::Modified(lease("b", 14)))).unwrap();
        assert_eq!(versions(&mut watched).unwrap(), ["b@14"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_watch_is_not_trusted() {
        let (mut watched, events) = watched();
        tokio::time::advance(MAX_SILENCE).await;
        assert!(versions(&mut watched).is_some());
        tokio::time::advance(MAX_SILENCE).await;
        // An API server without its store still sends bookmarks.
        events.try_send(Ok(RawEvent::Bookmark(10))).unwrap();
        assert_eq!(versions(&mut watched), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_ended_is_not_trusted() {
        let (mut failed, events) = watched();
        events.try_send(Err(Error::disconnected("reset"))).unwrap();
        assert_eq!(versions(&mut failed), None);
        let (mut closed, _) = watched();
        assert_eq!(versions(&mut closed), None);
    }
}
