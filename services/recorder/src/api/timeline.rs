//! Serves the recent changes and Events of the resources that the caller may list.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::sync::{mpsc, watch};
use trireme_aggregation::Response;
use trireme_history::Timeline;
use trireme_machinery::status::Status;
use trireme_service::access::Caller;
use trireme_service::tasks;

use super::history::to_change;
use super::request::TimelineQuery;
use super::{Api, MAX_SUBJECTS, READS, typed};
use crate::db::{self, ChangeFilter, EVENTS, Key};
use crate::traces::visibility::Subject;

/// No index serves the filters, so a request reads at most this many rows, and authorizes at most this many.
const WINDOW: i64 = 20_000;
const MAX_CANDIDATES: usize = 1000;
/// A page ends when its diffs are larger.
const MAX_DIFF_BYTES: usize = 4 << 20;
const MAX_WATCHES: usize = 1000;
const WATCH_TIMEOUT: Duration = Duration::from_mins(30);

/// Sends a Timeline without entries at once, and again whenever `latest` changes. The client then gets the entries, so
/// each read is authorized separately.
pub(super) fn watch(latest: &watch::Sender<i64>) -> Result<Response, Status> {
    if latest.receiver_count() >= MAX_WATCHES {
        return Err(Status::too_many_requests(format!("the timeline has {MAX_WATCHES} watches already"), 10));
    }
    let mut latest = latest.subscribe();
    let (sender, receiver) = mpsc::channel(1);
    tasks::detach(async move {
        let announce = async {
            loop {
                let timeline = Timeline { latest: *latest.borrow_and_update(), ..Timeline::default() };
                let event = json!({"type": "MODIFIED", "object": typed("Timeline", timeline)});
                if sender.send(format!("{event}\n").into()).await.is_err() || latest.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            _ = tokio::time::timeout(WATCH_TIMEOUT, announce) => {}
            () = sender.closed() => {}
        }
    });
    Ok(Response::stream(receiver))
}

impl Api {
    pub(super) async fn timeline(&self, caller: &Caller, query: &TimelineQuery) -> Result<Timeline, Status> {
        let _permit = READS.acquire().await;
        let mut timeline = Timeline::default();
        let next = self.db.cursor().await?.next_seq;
        let (first, end) = (query.after.saturating_add(1), query.before.unwrap_or(next).clamp(0, next));
        let (start, url) = (first.max(end - WINDOW), self.jaeger_url.as_deref());
        let candidates = self.db.timeline(&query.filter, start..end, MAX_CANDIDATES, url).await?;
        let mut rest = if candidates.len() == MAX_CANDIDATES { candidates.last().map(|(it, _)| it.seq) } else { None };

        let (mut visible_since, mut bytes) = (BTreeMap::new(), 0);
        for (mut entry, time) in candidates {
            if timeline.entries.len() == query.limit || visible_since.len() == MAX_SUBJECTS || bytes > MAX_DIFF_BYTES {
                rest = Some(entry.seq + 1);
                break;
            }
            let resource = if entry.event.is_some() { EVENTS } else { &entry.resource };
            let subject = Subject { resource: resource.to_owned(), namespace: entry.namespace.clone() };
            if !visible_since.contains_key(&subject) {
                visible_since.insert(subject.clone(), self.visible_since(caller, &subject).await?);
            }
            let since = visible_since[&subject].map(|micros| db::timestamp(micros.cast_signed()));
            if since.is_none_or(|since| time < since) {
                continue;
            }
            if entry.event.is_none() {
                let filter =
                    ChangeFilter { since, before_seq: Some(entry.seq + 1), limit: 1, ..ChangeFilter::default() };
                let key = Key::new(&entry.resource, &entry.namespace, &entry.name);
                let Some(row) = self.db.changes(&key, filter, url).await?.0.pop() else { continue };
                let change = tasks::blocking(|| to_change(row)).await.map_err(Status::internal)?;
                bytes += change.diff.len();
                entry.change = Some(change);
            }
            timeline.entries.push(entry);
        }
        (timeline.latest, timeline.continue_token) = (next - 1, rest.or((start > first).then_some(start)));
        Ok(timeline)
    }
}
