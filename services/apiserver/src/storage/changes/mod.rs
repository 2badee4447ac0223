//! The change feed: the store's log of all resources, in order, for a consumer that keeps its own cursor.
//!
//! It reads the store rather than the watch cache, so it reaches back to the last compaction on any API server.
//!
//! | module | concern |
//! |---|---|
//! | [`entry`] | turns a stored version into an entry of the feed |
//! | [`redact`] | removes confidential values before they leave the API server |

mod entry;
mod redact;

use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::time::Instant;
use trireme_proto::mvccpb::{Event, KeyValue};

pub(crate) use self::entry::Decoder;
use self::entry::Entry;
use super::client::{self, Client};
use super::follow::{self, Feed, Versions};
use super::{author, compactor};
use crate::error::Error;

/// A page ends with the first revision or object that makes it exceed this size.
const MAX_PAGE_BYTES: usize = 2 << 20;
/// Keys per page of a snapshot.
const SNAPSHOT_PAGE_KEYS: i64 = 250;

/// A part of the log, or of a snapshot.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Page {
    /// Identifies the store's history. Revisions of different stores cannot be compared.
    store: String,
    /// The last revision that the page covers, or the revision of the snapshot.
    revision: i64,
    /// The time at which `revision` was current, or of the latest write in a snapshot's page. 0 if unknown.
    time_micros: i64,
    /// Whether another page is available immediately.
    more: bool,
    /// The key after which a snapshot continues.
    #[serde(rename = "continue", skip_serializing_if = "String::is_empty")]
    continue_key: String,
    items: Vec<Entry>,
}

/// Reads pages for one request.
pub(crate) struct Reader<'a> {
    pub(crate) client: &'a Client,
    pub(crate) decoder: Decoder<'a>,
    pub(crate) deadline: Instant,
}

impl Reader<'_> {
    /// The changes that follow a revision of `store`. An empty `store` means the current one.
    pub(crate) async fn changes(&self, store: &str, after: i64) -> Result<Page, Error> {
        let now = jiff::Timestamp::now().as_microsecond();
        let (current, head) = self.head().await?;
        if after > head || !(store.is_empty() || store == current) {
            return Err(Error::Compacted);
        }
        // A new store is at revision 1, which has no events.
        let mut page = Page { store: current, revision: after.max(1), ..Page::default() };
        if page.revision < head {
            let mut last = page.revision;
            let (sender, updates) = mpsc::channel(64);
            let watch =
                async move { follow::watch(self.client, &mut last, head, Versions::WithPrevious, &sender).await };
            match tokio::join!(watch, self.fill(&mut page, updates)).0 {
                // `fill` drops its receiver when the page is full.
                Ok(()) | Err(Error::Stopped(_)) => {}
                Err(error) => return Err(error),
            }
        }
        page.more = page.revision < head;
        if !page.more {
            page.time_micros = page.time_micros.max(now);
        }
        Ok(page)
    }

    async fn fill(&self, page: &mut Page, mut updates: mpsc::Receiver<Feed>) {
        let mut bytes = 0;
        while bytes < MAX_PAGE_BYTES
            && let Some(update) = updates.recv().await
        {
            let Feed::Revision { revision, events } = update else { continue };
            let author = author_of(&events);
            for event in &events {
                let Some(version) = &event.kv else { continue };
                bytes += version.value.len();
                page.time_micros = page.time_micros.max(written_at(version));
                page.items.extend(self.decoder.event(event, author).await);
            }
            page.revision = revision;
        }
    }

    /// A page of all objects at a revision. Revision 0 selects the oldest one that can still be read, from which the
    /// log continues, or the current one if that is older than `seen`: the log would repeat what the consumer has.
    pub(crate) async fn snapshot(&self, revision: i64, seen: i64, after: &str) -> Result<Page, Error> {
        let (store, head) = self.head().await?;
        if revision > 0 {
            return self.objects(store, revision, after).await;
        }
        let oldest = compactor::compacted_revision(self.client, self.deadline).await?.clamp(1, head.max(1));
        let start = if oldest < seen { head } else { oldest };
        match self.objects(store.clone(), start, after).await {
            // The store was compacted further than the API servers know, as it is after a restore.
            Err(Error::Compacted) => self.objects(store, head, after).await,
            result => result,
        }
    }

    async fn objects(&self, store: String, revision: i64, after: &str) -> Result<Page, Error> {
        let prefix = format!("{}/", self.decoder.root);
        if !after.is_empty() && !after.starts_with(&prefix) {
            return Err(Error::Compacted);
        }
        let range = client::PageRequest { after, limit: SNAPSHOT_PAGE_KEYS, revision };
        let response = self.client.page(&prefix, range, self.deadline).await?;
        let mut page = Page { store, revision, more: response.more, ..Page::default() };
        let versions = within_page_size(&response.kvs);
        page.more |= versions.len() < response.kvs.len();
        for version in versions {
            page.time_micros = page.time_micros.max(written_at(version));
            page.items.extend(self.decoder.snapshot_entry(version).await);
        }
        if let Some(last) = versions.last().filter(|_| page.more) {
            page.continue_key = String::from_utf8_lossy(&last.key).into_owned();
        }
        Ok(page)
    }

    /// The store's identity, and a revision that includes every acknowledged write.
    async fn head(&self) -> Result<(String, i64), Error> {
        if let Some(index) = self.client.read_index(self.deadline).await? {
            return Ok((format!("{:x}/{}", index.cluster_id, index.incarnation), index.revision));
        }
        let (_, revision) = self.client.get(compactor::KEY, self.deadline).await?;
        Ok((format!("{:x}", self.client.cluster_id()), revision))
    }
}

/// The versions up to and including the first that makes the page exceed `MAX_PAGE_BYTES`.
fn within_page_size(versions: &[KeyValue]) -> &[KeyValue] {
    let mut bytes = 0;
    let last = versions.iter().position(|version| {
        bytes += version.value.len();
        bytes >= MAX_PAGE_BYTES
    });
    last.map_or(versions, |last| &versions[..=last])
}

fn author_of(events: &[Event]) -> Option<&RawValue> {
    let mut versions = events.iter().filter_map(|event| event.kv.as_ref());
    serde_json::from_slice(&versions.rfind(|version| version.key == author::KEY)?.value).ok()
}

/// The time of a write in microseconds; 0 on etcd, which stores none.
fn written_at(version: &KeyValue) -> i64 {
    version.cause.as_ref().map_or(0, |cause| cause.cause_unix_nanos / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_size_limited_but_never_empty() {
        let page = |bytes, count| {
            within_page_size(&vec![KeyValue { value: vec![0; bytes].into(), ..KeyValue::default() }; count]).len()
        };
        assert_eq!([page(100, 250), page(1 << 20, 250), page(3 << 20, 2), page(1, 0)], [250, 2, 1, 0]);
    }
}
