//! The bus's messages and their encoding.

use async_nats::HeaderMap;
use bytes::Bytes;
use prost::Message as _;
use trireme_proto::store::v1::BusMessage;
use trireme_telemetry::{Hop, TraceParent};

/// The largest message that carries its events, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 512 * 1024;

/// The subject of a cluster.
#[must_use]
pub fn subject(cluster_id: u64) -> String {
    format!("watch.{cluster_id:016x}")
}

/// The leader's latest position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The cluster.
    pub cluster_id: u64,
    /// Identifies the store's history of revisions. It changes after a restore.
    pub incarnation: String,
    /// The leader's term.
    pub term: u64,
    /// The newest revision it has applied.
    pub revision: i64,
}

/// A notification to a subscriber.
#[derive(Clone, Debug, PartialEq)]
pub enum Hint {
    /// A revision was applied.
    Revision {
        /// The message.
        message: BusMessage,
        /// The span that published it.
        span: Option<TraceParent>,
    },
    /// The leader's head.
    Head(Head),
    /// Messages may have been lost, because the connection broke or this subscriber was too slow. This is only an early
    /// warning; [`crate::Sequence`] detects the loss anyway.
    Interrupted,
}

impl From<Head> for BusMessage {
    fn from(head: Head) -> Self {
        Self {
            cluster_id: head.cluster_id,
            incarnation: head.incarnation,
            term: head.term,
            revision: head.revision,
            previous_revision: head.revision,
            ..Self::default()
        }
    }
}

/// An encoded message: payload and headers.
#[derive(Clone, Debug)]
pub(crate) struct WireMessage {
    pub(crate) payload: Bytes,
    pub(crate) kind: Kind,
    pub(crate) span: Option<TraceParent>,
    /// Duplicates part of the payload, for people who inspect the subject.
    header_fields: HeaderFields,
}

#[derive(Clone, Debug)]
struct HeaderFields {
    cluster_id: u64,
    incarnation: String,
    term: u64,
    revision: i64,
    previous_revision: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Revision,
    Head,
}

const KIND: &str = "kind";
const HEAD: &str = "head";
const REVISION: &str = "revision";

impl WireMessage {
    pub(crate) fn new(mut message: BusMessage, kind: Kind, span: Option<TraceParent>) -> Self {
        if message.encoded_len() > MAX_MESSAGE_BYTES {
            message.events.clear();
            message.headers_only = true;
        }
        let header_fields = HeaderFields {
            cluster_id: message.cluster_id,
            incarnation: message.incarnation.clone(),
            term: message.term,
            revision: message.revision,
            previous_revision: message.previous_revision,
        };
        Self { payload: message.encode_to_vec().into(), kind, span, header_fields }
    }

    pub(crate) fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(KIND, if self.kind == Kind::Head { HEAD } else { REVISION });
        headers.insert("cluster-id", format!("{:016x}", self.header_fields.cluster_id));
        headers.insert("incarnation", self.header_fields.incarnation.as_str());
        headers.insert("term", self.header_fields.term.to_string());
        headers.insert("revision", self.header_fields.revision.to_string());
        headers.insert("previous-revision", self.header_fields.previous_revision.to_string());
        if let Some(span) = self.span {
            headers.insert("traceparent", span.to_string());
        }
        headers
    }
}

/// Decodes a message. Returns `None` if it is not a bus message.
pub(crate) fn decode(payload: Bytes, headers: Option<&HeaderMap>) -> Option<Hint> {
    let header = |name: &str| headers.and_then(|headers| headers.get(name)).map(async_nats::HeaderValue::as_str);
    let kind = header(KIND)?;
    let message = BusMessage::decode(payload).ok()?;
    match kind {
        HEAD => Some(head_hint(message)),
        REVISION => {
            let span = header("traceparent").and_then(TraceParent::parse);
            Some(Hint::Revision { message, span: Hop::Bus.propagate(span) })
        }
        _ => None,
    }
}

/// Like [`decode`], for a message from the in-process transport.
pub(crate) fn decode_local(wire: &WireMessage) -> Option<Hint> {
    let message = BusMessage::decode(wire.payload.clone()).ok()?;
    Some(match wire.kind {
        Kind::Head => head_hint(message),
        Kind::Revision => Hint::Revision { message, span: Hop::Bus.propagate(wire.span) },
    })
}

fn head_hint(message: BusMessage) -> Hint {
    Hint::Head(Head {
        cluster_id: message.cluster_id,
        incarnation: message.incarnation,
        term: message.term,
        revision: message.revision,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::mvccpb::{Event, KeyValue};

    fn message(value_len: usize) -> BusMessage {
        let kv = KeyValue {
            key: Bytes::from_static(b"/registry/x"),
            value: vec![7; value_len].into(),
            ..KeyValue::default()
        };
        BusMessage {
            cluster_id: 1,
            incarnation: "a".to_owned(),
            term: 2,
            revision: 9,
            previous_revision: 8,
            events: vec![Event { kv: Some(kv), ..Event::default() }],
            headers_only: false,
        }
    }

    #[test]
    fn messages_round_trip() {
        let span = TraceParent::new([1; 16], [2; 8], true);
        let wire = WireMessage::new(message(10), Kind::Revision, span);
        let expected = Hint::Revision { message: message(10), span };
        assert_eq!(decode(wire.payload.clone(), Some(&wire.headers())), Some(expected.clone()));
        assert_eq!(decode_local(&wire), Some(expected));
    }

    #[test]
    fn a_large_message_is_sent_without_its_events() {
        let wire = WireMessage::new(message(MAX_MESSAGE_BYTES), Kind::Revision, None);
        assert!(wire.payload.len() < 100);
        let Some(Hint::Revision { message, .. }) = decode_local(&wire) else { panic!("no revision") };
        assert!(message.headers_only && message.events.is_empty());
        assert_eq!((message.previous_revision, message.revision), (8, 9));
    }

    #[test]
    fn foreign_messages_are_ignored() {
        let wire = WireMessage::new(message(1), Kind::Revision, None);
        assert_eq!(decode(wire.payload.clone(), None), None);
        assert_eq!(decode(Bytes::from_static(b"\xff\xff"), Some(&wire.headers())), None);
    }
}
