//! Caches recently encoded watch events.
//!
//! An event may go to thousands of watchers, and encoding it as protobuf reads the whole object. Each thread therefore
//! encodes it once per format. A few entries per thread suffice, and unlike a shared cache they need no
//! synchronization.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use trireme_kinds::Kind;

use super::accept::{Encoding, Representation};
use crate::cache::Change;
use crate::types::Stored;

/// How many events are cached, so that slightly lagging watchers also get hits.
const CAPACITY: usize = 8;
/// Larger events are not cached.
const MAX_EVENT_BYTES: usize = 128 << 10;

thread_local! {
    static LATEST: RefCell<VecDeque<CachedEvent>> = const { RefCell::new(VecDeque::new()) };
}

/// An encoded event, and everything its encoding depends on.
struct CachedEvent {
    change: Change,
    stored: Arc<Stored>,
    kind: Arc<Kind>,
    encoding: Encoding,
    bytes: Bytes,
}

/// Encodes the event with `encode`, or reuses the bytes encoded for another watcher.
pub(super) fn get_or_encode(
    change: Change,
    stored: &Arc<Stored>,
    kind: &Arc<Kind>,
    encoding: &Encoding,
    encode: impl FnOnce() -> Bytes,
) -> Bytes {
    // Tables are not shared: ages depend on when each watch started, and only the first event has columns.
    if matches!(encoding.representation, Representation::Table(_)) {
        return encode();
    }
    let is_same = |cached: &&CachedEvent| {
        cached.change == change
            && Arc::ptr_eq(&cached.stored, stored)
            && Arc::ptr_eq(&cached.kind, kind)
            && cached.encoding == *encoding
    };
    let cached = LATEST.with_borrow(|latest| latest.iter().find(is_same).map(|cached| cached.bytes.clone()));
    if let Some(bytes) = cached {
        return bytes;
    }
    let bytes = encode();
    if bytes.len() <= MAX_EVENT_BYTES {
        let (stored, kind, encoding) = (stored.clone(), kind.clone(), encoding.clone());
        let encoded = CachedEvent { change, stored, kind, encoding, bytes: bytes.clone() };
        LATEST.with_borrow_mut(|latest| {
            latest.truncate(CAPACITY - 1);
            latest.push_front(encoded);
        });
    }
    bytes
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::cache::testing::stored;
    use crate::rest::accept::Format;

    #[test]
    fn reuses_bytes_only_for_the_same_event_and_encoding() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let object = Arc::new(stored("/registry/configmaps/a/x", 5));
        let equal_object = Arc::new(stored("/registry/configmaps/a/x", 5));
        let json = Encoding::default();
        let encoding_of = |format, representation| Encoding { format, representation, pretty: false };
        let (protobuf, metadata) = (
            encoding_of(Format::Protobuf, Representation::Object),
            encoding_of(Format::Json, Representation::Metadata("v1")),
        );
        let table = encoding_of(Format::Json, Representation::Table("v1"));
        let cases = [
            (Change::Added, &object, &json, "first"),
            (Change::Modified, &object, &json, "another change"),
            (Change::Added, &equal_object, &json, "another object"),
            (Change::Added, &object, &protobuf, "another format"),
            (Change::Added, &object, &metadata, "another shape"),
        ];
        let request = |(change, object, encoding, text): (Change, &Arc<Stored>, &Encoding, &'static str)| {
            get_or_encode(change, object, &kind, encoding, || Bytes::from_static(text.as_bytes()))
        };
        for case in cases {
            assert_eq!(request(case), case.3);
        }
        for (change, object, encoding, text) in cases {
            assert_eq!(request((change, object, encoding, "again")), text);
        }
        for text in ["with columns", "without"] {
            assert_eq!(request((Change::Added, &object, &table, text)), text);
        }
    }

    #[test]
    fn cache_is_bounded() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let large = Arc::new(stored("/registry/configmaps/a/large", 1));
        get_or_encode(Change::Added, &large, &kind, &Encoding::default(), || vec![b'x'; MAX_EVENT_BYTES + 1].into());
        assert_eq!(Arc::strong_count(&large), 1);
        let first = Arc::new(stored("/registry/configmaps/a/x", 1));
        get_or_encode(Change::Added, &first, &kind, &Encoding::default(), Bytes::new);
        assert_eq!(Arc::strong_count(&first), 2);
        for revision in 2..10 {
            let next = Arc::new(stored("/registry/configmaps/a/x", revision));
            get_or_encode(Change::Added, &next, &kind, &Encoding::default(), Bytes::new);
        }
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
