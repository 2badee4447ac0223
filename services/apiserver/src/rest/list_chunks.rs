//! Streams a JSON list in chunks from the cache's encoded objects.
//!
//! A list of all Pods is tens of megabytes. The cached bytes are shared, whereas a buffer would copy them for every client
//! until it has read the response.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::Kind;

use crate::contract::Stored;
use crate::pipeline::{ListAnswer, answer};

/// How long a piece is. Shorter ones would make frames of their own in HTTP/2, each object one.
const PIECE: usize = 64 << 10;
const END: &[u8] = b"]}\n";

/// A list on its way.
pub(super) struct Pieces {
    begin: String,
    /// What stands before each object: a comma, but for the first, and what the object begins with.
    before: String,
    items: Vec<Item>,
    /// Which part is written next. The begin is the first; then come two for each object, and the end.
    part: usize,
    /// How much of it is written already.
    written: usize,
    /// How long everything is that is still to be written.
    left: usize,
}

/// An object of the list.
enum Item {
    /// As the cache has it.
    Cached(Arc<Stored>),
    /// In another version than it is stored in, without `kind` and `apiVersion`.
    Converted(String),
}

// === impl Pieces ===

impl Pieces {
    /// The pieces of a list.
    pub(super) fn of(list: ListAnswer) -> Self {
        let metadata = Value::Object(list.whole_metadata());
        let (kind, api_version) = (&list.kind, list.kind.api_version());
        // Kinds and versions are names of letters, digits, dots and slashes: nothing to escape.
        let begin =
            format!(r#"{{"kind":"{}","apiVersion":"{api_version}","metadata":{metadata},"items":["#, kind.list_kind);
        // Only custom resources say in a list what they are.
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

    /// How long what is still to come is.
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

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let length = self.left.min(PIECE);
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
    /// The object behind its first brace. There is something in it: all objects have metadata.
    fn inside(&self) -> &[u8] {
        let object = match self {
            Self::Cached(stored) => &stored.body[..],
            Self::Converted(text) => text.as_bytes(),
        };
        object.get(1..).unwrap_or_default()
    }
}

fn converted(kind: &Kind, stored: Arc<Stored>) -> String {
    let mut object = answer(kind, stored).value();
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

    /// A list of these objects, which are stored in one version and asked for in another, as it is sent.
    fn sent(stored: &Arc<Kind>, asked: &Arc<Kind>, objects: &[Value]) -> (Vec<usize>, Value) {
        let codec = Codec::new(stored.clone());
        let list = ListAnswer {
            kind: asked.clone(),
            items: objects.iter().map(|object| Arc::new(codec.make("/k", object, 5, None))).collect(),
            revision: 7,
            continue_token: String::new(),
            remaining: None,
            shards: None,
        };
        let pieces = Pieces::of(list);
        let length = pieces.length();
        let pieces: Vec<Bytes> = pieces.collect();
        let whole: Vec<u8> = pieces.iter().flatten().copied().collect();
        assert_eq!(whole.len(), length);
        (pieces.iter().map(Bytes::len).collect(), serde_json::from_slice(&whole).unwrap())
    }

    #[test]
    fn no_piece_is_long_and_nothing_is_missing() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let lists: [&[usize]; 5] = [&[], &[10], &[10; 3000], &[PIECE; 3], &[10, 5 * PIECE, 0, PIECE / 2, PIECE / 2]];
        for lengths in lists {
            let map = |length: &usize| json!({"metadata": {"name": "x"}, "data": {"k": "v".repeat(*length)}});
            let mut objects: Vec<Value> = lengths.iter().map(map).collect();
            let (pieces, list) = sent(&kind, &kind, &objects);
            let (last, others) = pieces.split_last().unwrap();
            assert!(*last <= PIECE && others.iter().all(|length| *length == PIECE), "{pieces:?}");
            objects.iter_mut().for_each(|object| object["metadata"]["resourceVersion"] = json!("5"));
            // Objects in lists of Kubernetes don't say what they are.
            let metadata = json!({"resourceVersion": "7"});
            let expected = json!({"kind": "ConfigMapList", "apiVersion": "v1", "metadata": metadata, "items": objects});
            assert!(list == expected, "{lengths:?}");
        }
    }

    #[test]
    fn custom_resources_say_what_they_are_in_every_version() {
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
                let told = (&item["kind"], &item["apiVersion"], &item["metadata"]["name"], &item["size"]);
                assert_eq!(told, (&json!("Foo"), &json!(kind.api_version()), &json!(name), &json!(1)));
            }
        }
    }
}
