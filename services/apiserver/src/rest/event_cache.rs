//! Caches recently encoded watch events.
//!
//! An event may go to thousands of watchers, and encoding it as protobuf reads the whole object. Each thread therefore
//! encodes it once per format.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use trireme_kinds::Kind;

use super::accept::{Form, Shape};
use crate::cache::Change;
use crate::contract::Stored;

/// How many events are cached, so that slightly lagging watchers also get hits.
const CAPACITY: usize = 8;
/// Larger events are not cached.
const MAX_EVENT_BYTES: usize = 128 << 10;

thread_local! {
    static LATEST: RefCell<VecDeque<Encoded>> = const { RefCell::new(VecDeque::new()) };
}

/// An encoded event, and everything its encoding depends on.
struct Encoded {
    change: Change,
    stored: Arc<Stored>,
    kind: Arc<Kind>,
    form: Form,
    bytes: Bytes,
}

/// Encodes the event with `encode`, or reuses the bytes encoded for another watcher.
pub(super) fn event(
    change: Change,
    stored: &Arc<Stored>,
    kind: &Arc<Kind>,
    form: &Form,
    encode: impl FnOnce() -> Bytes,
) -> Bytes {
    // Tables are not shared: ages depend on when each watch started, and only the first event has columns.
    if matches!(form.shape, Shape::Table(_)) {
        return encode();
    }
    let is_same = |known: &&Encoded| {
        known.change == change
            && Arc::ptr_eq(&known.stored, stored)
            && Arc::ptr_eq(&known.kind, kind)
            && known.form == *form
    };
    let known = LATEST.with_borrow(|latest| latest.iter().find(is_same).map(|known| known.bytes.clone()));
    if let Some(bytes) = known {
        return bytes;
    }
    let bytes = encode();
    if bytes.len() <= MAX_EVENT_BYTES {
        let (stored, kind, form) = (stored.clone(), kind.clone(), form.clone());
        let encoded = Encoded { change, stored, kind, form, bytes: bytes.clone() };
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
    fn reuses_bytes_only_for_the_same_event_and_form() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let object = Arc::new(stored("/registry/configmaps/a/x", 5));
        let same = Arc::new(stored("/registry/configmaps/a/x", 5));
        let json = Form::default();
        let of = |format, shape| Form { format, shape, pretty: false };
        let (protobuf, metadata) = (of(Format::Protobuf, Shape::Object), of(Format::Json, Shape::Metadata("v1")));
        let table = of(Format::Json, Shape::Table("v1"));
        let requested = [
            (Change::Added, &object, &json, "first"),
            (Change::Modified, &object, &json, "another change"),
            (Change::Added, &same, &json, "another object"),
            (Change::Added, &object, &protobuf, "another format"),
            (Change::Added, &object, &metadata, "another shape"),
        ];
        let request = |(change, object, form, text): (Change, &Arc<Stored>, &Form, &'static str)| {
            event(change, object, &kind, form, || Bytes::from_static(text.as_bytes()))
        };
        for one in requested {
            assert_eq!(request(one), one.3);
        }
        for (change, object, form, text) in requested {
            assert_eq!(request((change, object, form, "again")), text);
        }
        for text in ["with columns", "without"] {
            assert_eq!(request((Change::Added, &object, &table, text)), text);
        }
    }

    #[test]
    fn cache_is_bounded() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let large = Arc::new(stored("/registry/configmaps/a/large", 1));
        event(Change::Added, &large, &kind, &Form::default(), || vec![b'x'; MAX_EVENT_BYTES + 1].into());
        assert_eq!(Arc::strong_count(&large), 1);
        let first = Arc::new(stored("/registry/configmaps/a/x", 1));
        event(Change::Added, &first, &kind, &Form::default(), Bytes::new);
        assert_eq!(Arc::strong_count(&first), 2);
        for revision in 2..10 {
            let next = Arc::new(stored("/registry/configmaps/a/x", revision));
            event(Change::Added, &next, &kind, &Form::default(), Bytes::new);
        }
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
