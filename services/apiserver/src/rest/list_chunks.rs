//! Streams a JSON list in chunks from the cache's encoded objects.
//!
//! A list of all Pods is tens of megabytes. The cached bytes are shared, whereas a buffer would copy them for every
//! client until it has read the response.

use std::borrow::Cow;
use std::iter::Enumerate;
use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::Kind;

use crate::pipeline::{ListResponse, response_object};
use crate::types::Stored;

/// The chunk size. With smaller chunks, each object would become its own HTTP/2 frame.
const CHUNK_SIZE: usize = 64 << 10;
const LIST_SUFFIX: &[u8] = b"]}\n";

/// A list being streamed.
pub(super) struct ListChunks {
    /// The prefix of each object: a comma (except for the first) and the object's opening.
    item_prefix: String,
    items: Enumerate<vec::IntoIter<Item>>,
    /// The bytes that did not fit into the last chunk. An object may be larger than a chunk.
    overflow: Bytes,
    /// The number of bytes remaining.
    remaining: usize,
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
    pub(super) fn new(list: ListResponse) -> Self {
        let metadata = Value::Object(list.object_list_metadata());
        let (kind, api_version) = (&list.kind, list.kind.api_version());
        // Kinds and versions contain only letters, digits, dots and slashes, so they need no escaping.
        let list_prefix =
            format!(r#"{{"kind":"{}","apiVersion":"{api_version}","metadata":{metadata},"items":["#, kind.list_kind);
        // Only custom resources carry their kind and apiVersion in a list.
        let item_prefix = match kind.custom {
            Some(_) => format!(r#",{{"kind":"{}","apiVersion":"{api_version}","#, kind.kind),
            None => ",{".to_owned(),
        };
        let item = |stored: Arc<Stored>| {
            if stored.type_meta.api_version == api_version {
                Item::Cached(stored)
            } else {
                Item::Converted(convert_item(kind, stored))
            }
        };
        let items: Vec<Item> = list.items.into_iter().map(item).collect();
        let items_len: usize = items.iter().map(|item| item_prefix.len() + item.len() - 1).sum();
        // The first has no comma.
        let remaining = list_prefix.len() + items_len.saturating_sub(1) + LIST_SUFFIX.len();
        Self { item_prefix, items: items.into_iter().enumerate(), overflow: list_prefix.into(), remaining }
    }

    /// The number of bytes remaining.
    pub(super) fn remaining_len(&self) -> usize {
        self.remaining
    }
}

impl Iterator for ListChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let len = self.remaining.min(CHUNK_SIZE);
        let mut chunk = Vec::with_capacity(len);
        chunk.extend_from_slice(&self.overflow.split_to(len.min(self.overflow.len())));
        while chunk.len() < len {
            let next = self.items.next();
            let object = next.as_ref().map(|(_, item)| item.read()).unwrap_or_default();
            let parts = match &next {
                // The prefix has the object's opening brace. An object is never empty, since it has metadata.
                Some((index, _)) => [&self.item_prefix.as_bytes()[usize::from(*index == 0)..], &object[1..]],
                None => [LIST_SUFFIX, &[]],
            };
            let rest = parts.map(|part| {
                let (fitting, rest) = part.split_at(part.len().min(len - chunk.len()));
                chunk.extend_from_slice(fitting);
                rest
            });
            self.overflow = rest.concat().into();
        }
        self.remaining -= len;
        (len > 0).then(|| chunk.into())
    }
}

// === impl Item ===

impl Item {
    fn len(&self) -> usize {
        match self {
            Self::Cached(stored) => stored.body.len(),
            Self::Converted(text) => text.len(),
        }
    }

    fn read(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Cached(stored) => stored.body.read(),
            Self::Converted(text) => text.as_bytes().into(),
        }
    }
}

fn convert_item(kind: &Kind, stored: Arc<Stored>) -> String {
    let mut object = response_object(kind, stored).value();
    if let Some(fields) = object.as_object_mut() {
        fields.remove("kind");
        fields.remove("apiVersion");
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
    fn stream_list(stored: &Arc<Kind>, requested: &Arc<Kind>, objects: &[Value]) -> (Vec<usize>, Value) {
        let codec = Codec::new(stored.clone());
        let list = ListResponse {
            kind: requested.clone(),
            items: objects.iter().map(|object| Arc::new(codec.build("/k", object, 5, None))).collect(),
            revision: 7,
            continue_token: String::new(),
            remaining: None,
            shards: None,
        };
        let chunks = ListChunks::new(list);
        let len = chunks.remaining_len();
        let chunks: Vec<Bytes> = chunks.collect();
        let body: Vec<u8> = chunks.iter().flatten().copied().collect();
        assert_eq!(body.len(), len);
        (chunks.iter().map(Bytes::len).collect(), serde_json::from_slice(&body).unwrap())
    }

    #[test]
    fn chunks_are_bounded_and_complete() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let lists: [&[usize]; 5] =
            [&[], &[10], &[10; 3000], &[CHUNK_SIZE; 3], &[10, 5 * CHUNK_SIZE, 0, CHUNK_SIZE / 2, CHUNK_SIZE / 2]];
        for lengths in lists {
            let config_map = |len: &usize| json!({"metadata": {"name": "x"}, "data": {"k": "v".repeat(*len)}});
            let mut objects: Vec<Value> = lengths.iter().map(config_map).collect();
            let (chunks, list) = stream_list(&kind, &kind, &objects);
            let (last, others) = chunks.split_last().unwrap();
            assert!(*last <= CHUNK_SIZE && others.iter().all(|len| *len == CHUNK_SIZE), "{chunks:?}");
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
            let (_, list) = stream_list(&defined.stored, kind, &[object("a"), object("b")]);
            assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("FooList"), &json!(kind.api_version())));
            for (item, name) in list["items"].as_array().unwrap().iter().zip(["a", "b"]) {
                let actual = (&item["kind"], &item["apiVersion"], &item["metadata"]["name"], &item["size"]);
                assert_eq!(actual, (&json!("Foo"), &json!(kind.api_version()), &json!(name), &json!(1)));
            }
        }
    }
}
