//! Streams a JSON list in chunks from the cache's encoded objects.
//!
//! A list of all Pods is tens of megabytes. The cached bytes are shared, whereas a buffer would copy them for every client
//! until it has read the response.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::Kind;

use crate::contract::Stored;
use crate::pipeline::{ListResponse, response_object};

/// The chunk size. With smaller chunks, each object would become its own HTTP/2 frame.
const CHUNK_SIZE: usize = 64 << 10;
const END: &[u8] = b"]}\n";

/// A list being streamed.
pub(super) struct ListChunks {
    begin: String,
    /// The prefix of each object: a comma (except for the first) and the object's opening.
    before: String,
    items: Vec<Item>,
    /// The index of the next part: first the list's opening, then two parts per object, then the end.
    part: usize,
    /// How much of that part has been written.
    written: usize,
    /// The number of bytes remaining.
    left: usize,
}

/// An object of the list.
enum Item {
    /// The cached object.
    Cached(Arc<Stored>),
    /// Converted from the storage version, without `kind` and `apiVersion`.
    Converted(String),
}

// === impl ListChunks ===

impl ListChunks {
    /// Splits a list into chunks.
    pub(super) fn of(list: ListResponse) -> Self {
        let metadata = Value::Object(list.whole_metadata());
        let (kind, api_version) = (&list.kind, list.kind.api_version());
        // Kinds and versions contain only letters, digits, dots and slashes, so they need no escaping.
        let begin =
            format!(r#"{{"kind":"{}","apiVersion":"{api_version}","metadata":{metadata},"items":["#, kind.list_kind);
        // Only custom resources carry their kind and apiVersion in a list.
        let before = match kind.custom {
            Some(_) => format!(r#",{{"kind":"{}","apiVersion":"{api_version}","#, kind.kind),
            None => ",{".to_owned(),
        };
        let item = |stored: Arc<Stored>| {
            if stored.type_meta.api_version == api_version {
                Item::Cached(stored)
            } else {
                Item::Converted(converted(kind, stored))
            }
        };
        let items: Vec<Item> = list.items.into_iter().map(item).collect();
        let objects: usize = items.iter().map(|item| before.len() + item.inside().len()).sum();
        // The first has no comma.
        let left = begin.len() + objects.saturating_sub(1) + END.len();
        Self { begin, before, items, part: 0, written: 0, left }
    }

    /// The number of bytes remaining.
    pub(super) fn length(&self) -> usize {
        self.left
    }

    /// The part that is written next.
    fn next_part(&self) -> &[u8] {
        let Some(at) = self.part.checked_sub(1) else { return self.begin.as_bytes() };
        match self.items.get(at / 2) {
            Some(_) if at % 2 == 0 => &self.before.as_bytes()[usize::from(at == 0)..],
            Some(item) => item.inside(),
            None => END,
        }
    }
}

impl Iterator for ListChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let length = self.left.min(CHUNK_SIZE);
        let mut piece = Vec::with_capacity(length);
        while piece.len() < length {
            let rest = &self.next_part()[self.written..];
            let taken = rest.len().min(length - piece.len());
            piece.extend_from_slice(&rest[..taken]);
            if taken == rest.len() {
                (self.part, self.written) = (self.part + 1, 0);
            } else {
                self.written += taken;
            }
        }
        self.left -= length;
        (length > 0).then(|| piece.into())
    }
}

// === impl Item ===

impl Item {
    /// The object after its opening brace. It is never empty, since all objects have metadata.
    fn inside(&self) -> &[u8] {
        let object = match self {
            Self::Cached(stored) => &stored.body[..],
            Self::Converted(text) => text.as_bytes(),
        };
        object.get(1..).unwrap_or_default()
    }
}

fn converted(kind: &Kind, stored: Arc<Stored>) -> String {
    let mut object = response_object(kind, stored).value();
    if let Some(map) = object.as_object_mut() {
        map.remove("kind");
        map.remove("apiVersion");
    }
    object.to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::{Registry, custom};

    use super::*;
    use crate::storage::codec::Codec;

    /// Returns the list that is sent for objects stored in one version and requested in another.
    fn sent(stored: &Arc<Kind>, requested: &Arc<Kind>, objects: &[Value]) -> (Vec<usize>, Value) {
        let codec = Codec::new(stored.clone());
        let list = ListResponse {
            kind: requested.clone(),
            items: objects.iter().map(|object| Arc::new(codec.make("/k", object, 5, None))).collect(),
            revision: 7,
            continue_token: String::new(),
            remaining: None,
            shards: None,
        };
        let pieces = ListChunks::of(list);
        let length = pieces.length();
        let pieces: Vec<Bytes> = pieces.collect();
        let whole: Vec<u8> = pieces.iter().flatten().copied().collect();
        assert_eq!(whole.len(), length);
        (pieces.iter().map(Bytes::len).collect(), serde_json::from_slice(&whole).unwrap())
    }

    #[test]
    fn chunks_are_bounded_and_complete() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let lists: [&[usize]; 5] =
            [&[], &[10], &[10; 3000], &[CHUNK_SIZE; 3], &[10, 5 * CHUNK_SIZE, 0, CHUNK_SIZE / 2, CHUNK_SIZE / 2]];
        for lengths in lists {
            let map = |length: &usize| json!({"metadata": {"name": "x"}, "data": {"k": "v".repeat(*length)}});
            let mut objects: Vec<Value> = lengths.iter().map(map).collect();
            let (pieces, list) = sent(&kind, &kind, &objects);
            let (last, others) = pieces.split_last().unwrap();
            assert!(*last <= CHUNK_SIZE && others.iter().all(|length| *length == CHUNK_SIZE), "{pieces:?}");
            objects.iter_mut().for_each(|object| object["metadata"]["resourceVersion"] = json!("5"));
            // Items in lists of built-in kinds have no kind or apiVersion.
            let metadata = json!({"resourceVersion": "7"});
            let expected = json!({"kind": "ConfigMapList", "apiVersion": "v1", "metadata": metadata, "items": objects});
            assert!(list == expected, "{lengths:?}");
        }
    }

    #[test]
    fn custom_resources_have_type_meta_in_every_version() {
        let names = json!({"plural": "foos", "singular": "foo", "kind": "Foo", "listKind": "FooList"});
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            |name: &str, storage: bool| json!({"name": name, "served": true, "storage": storage, "schema": schema});
        let versions = [version("v1", true), version("v2", false)];
        let defined = custom::define(&json!({
            "spec": {"group": "bar.k8s.io", "scope": "Namespaced", "names": names, "versions": versions},
            "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
        }));
        let defined = defined.unwrap();
        assert_eq!(defined.served.len(), 2);
        for kind in &defined.served {
            let object = |name: &str| json!({"metadata": {"name": name}, "size": 1});
            let (_, list) = sent(&defined.stored, kind, &[object("a"), object("b")]);
            assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("FooList"), &json!(kind.api_version())));
            for (item, name) in list["items"].as_array().unwrap().iter().zip(["a", "b"]) {
                let reported = (&item["kind"], &item["apiVersion"], &item["metadata"]["name"], &item["size"]);
                assert_eq!(reported, (&json!("Foo"), &json!(kind.api_version()), &json!(name), &json!(1)));
            }
        }
    }
}
