//! Watches over HTTP, as JSON lines or length-prefixed protobuf.

use std::mem;
use std::sync::Arc;

use actix_web::{HttpResponse, HttpResponseBuilder};
use async_stream::stream;
use bytes::Bytes;
use futures::Stream;
use serde_json::json;
use trireme_kinds::Kind;
use trireme_machinery::schema::zero;
use trireme_telemetry::Hop;

use super::accept::Format;
use super::encode::{self, EncodeOptions};
use super::{event_cache, protobuf, stall};
use crate::cache::Change;
use crate::pipeline::{ObjectBody, WatchItem, Watcher, annotate};
use crate::types::Context;

/// Lines that are ready together are sent in one chunk, up to this size.
const CHUNK_BYTES: usize = 64 << 10;

/// Streams a watch's events until it ends.
pub(super) fn respond(
    mut response: HttpResponseBuilder,
    mut watcher: Watcher,
    options: EncodeOptions,
    context: Arc<Context>,
    with_causes: bool,
) -> HttpResponse {
    let with_causes = with_causes && options.encoding.format != Format::Protobuf;
    let content_type = match options.encoding.format {
        Format::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        _ => Format::Json.media_type(),
    };
    let deadline = watcher.stall_deadline();
    let events = stream! {
        // The request's context lives as long as its stream.
        let _context = context;
        let mut first = true;
        let mut encode = |watcher: &Watcher, item: &WatchItem| {
            let line = encode_item(watcher, item, &options, &mut first);
            if with_causes { add_cause(line, item) } else { line }
        };
        while let Some(item) = watcher.next().await {
            // Usually there is only one event, which is sent without a copy.
            let head = encode(&watcher, &item);
            let mut tail = Vec::new();
            while head.len() + tail.len() < CHUNK_BYTES {
                let Some(item) = watcher.try_next() else { break };
                tail.extend_from_slice(&encode(&watcher, &item));
            }
            let chunk = if tail.is_empty() { head } else { [&head[..], &tail[..]].concat().into() };
            yield Ok::<Bytes, std::io::Error>(chunk);
        }
    };
    response.content_type(content_type).streaming(stall::drop_at(deadline, events))
}

/// Yields a watch's events one by one, for a transport that has its own framing.
pub(super) fn messages(
    mut watcher: Watcher,
    options: EncodeOptions,
    context: Arc<Context>,
) -> impl Stream<Item = Bytes> {
    let prefix_len = if options.encoding.format == Format::Protobuf { size_of::<u32>() } else { 0 };
    let deadline = watcher.stall_deadline();
    let messages = stream! {
        let _context = context;
        let mut first = true;
        while let Some(item) = watcher.next().await {
            let line = encode_item(&watcher, &item, &options, &mut first);
            if !line.is_empty() {
                yield line.slice(prefix_len..);
            }
        }
    };
    stall::drop_at(deadline, messages)
}

/// Encodes one item. Watchers that requested the same encoding share the bytes.
fn encode_item(watcher: &Watcher, item: &WatchItem, options: &EncodeOptions, first: &mut bool) -> Bytes {
    let mut encode = |item: &WatchItem| {
        let mut out = Vec::new();
        write_event(watcher, item, options, first, &mut out);
        Bytes::from(out)
    };
    match item {
        // These bytes must not reach the cache, from which other clients are served.
        WatchItem::Event(change, stored) if watcher.annotates_causes => {
            encode(&WatchItem::Event(*change, annotate(stored)))
        }
        WatchItem::Event(change, stored) => {
            event_cache::get_or_encode(*change, stored, &watcher.kind, &options.encoding, || encode(item))
        }
        _ => encode(item),
    }
}

/// Adds the cause of an event's revision to its JSON line.
fn add_cause(line: Bytes, item: &WatchItem) -> Bytes {
    let WatchItem::Event(_, stored) = item else { return line };
    let Some(cause) = stored.cause.as_deref() else { return line };
    let Some(fields) = line.strip_suffix(b"}\n") else { return line };
    [fields, format!(",\"cause\":{}}}\n", json!(cause.after_hop(Hop::Watch))).as_bytes()].concat().into()
}

fn write_event(watcher: &Watcher, item: &WatchItem, options: &EncodeOptions, first: &mut bool, out: &mut Vec<u8>) {
    let (name, object) = match item {
        WatchItem::Event(change, stored) => {
            let name = match change {
                Change::Added => "ADDED",
                Change::Modified => "MODIFIED",
                Change::Deleted => "DELETED",
            };
            let object = encode::versioned_body(&watcher.kind, stored);
            (name, encode::event_object(&watcher.kind, object, options, mem::take(first)))
        }
        WatchItem::Bookmark(revision, initial) => {
            let object = bookmark(&watcher.kind, *revision, *initial);
            ("BOOKMARK", encode::event_object(&watcher.kind, object, options, mem::take(first)))
        }
        WatchItem::Error(status) => {
            ("ERROR", encode::event_value(&trireme_machinery::infallible::to_value(status), options))
        }
        WatchItem::Progress(_) => return,
    };
    if options.encoding.format == Format::Protobuf {
        return protobuf::event(name, &object, out);
    }
    out.reserve(object.len() + name.len() + r#"{"type":"","object":}"#.len() + 1);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out.extend_from_slice(&object);
    out.extend_from_slice(b"}\n");
}

/// An empty object at a revision. In a Table it is an ordinary row, by which clients detect the end of the initial
/// events.
fn bookmark(kind: &Kind, revision: i64, initial: bool) -> ObjectBody {
    let mut object = zero::zero(&kind.schema, kind.ty);
    object["kind"] = json!(kind.kind);
    object["apiVersion"] = json!(kind.api_version());
    object["metadata"] = json!({"resourceVersion": revision.to_string()});
    if initial {
        object["metadata"]["annotations"] = json!({"k8s.io/initial-events-end": "true"});
    }
    ObjectBody::Value(object)
}
