//! `/openapi/v3`: a document for each group and version, and an index of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Map, Value, json};
use trireme_kinds::Registry;
use trireme_machinery::gvk::GroupVersionResource;

use super::compressed::CompressedDocument;
use super::encoded::Encoded;
use super::latest::{Custom, Moment, Sources};
use super::roots::{self, Root};
use super::schemas::{Dialect, Schemas};
use super::{CUSTOM_INFO, INFO, Info, PREFIX, Specification, bearer_token, custom, group_versions, hash, names, paths};

/// All documents.
pub(super) struct Index {
    pub(super) body: Bytes,
    pub(super) etag: String,
    documents: BTreeMap<String, Arc<Document>>,
}

struct Document {
    /// The custom resources in it.
    of: Vec<(GroupVersionResource, i64)>,
    /// The aggregated API server's document, if this one was converted from it.
    from: Option<Arc<Specification>>,
    compressed: CompressedDocument,
}

/// The fields are in encoding order.
#[derive(Serialize)]
struct Written {
    components: Components,
    info: Value,
    openapi: &'static str,
    paths: Encoded,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Components {
    #[serde(skip_serializing_if = "Encoded::is_empty")]
    schemas: Encoded,
    security_schemes: Value,
}

// === impl Index ===

impl Index {
    /// Builds the current documents, reusing unchanged ones.
    pub(super) fn new(before: Option<&Self>, now: &Moment, sources: &Sources) -> Self {
        let customs = sources.customs(&now.kinds);
        let (mut listed, mut documents) = (Map::new(), BTreeMap::new());
        for (group, version) in group_versions(&now.kinds) {
            let key = names::document_key(&group, &version);
            let own = |custom: &&Custom| custom.kind.group == group && custom.kind.version == version;
            let customs: Vec<&Custom> = customs.iter().filter(own).collect();
            let of: Vec<_> = customs.iter().map(|custom| custom.id()).collect();
            let is_same = |known: &&Arc<Document>| known.from.is_none() && known.of == of;
            let known = before.and_then(|before| before.documents.get(&key)).filter(is_same);
            let document = known.cloned().unwrap_or_else(|| {
                let compressed = CompressedDocument::json(&document(&group, &version, &customs));
                Arc::new(Document { of, from: None, compressed })
            });
            listed.insert(key.clone(), json!({"serverRelativeURL": document.url(&key)}));
            documents.insert(key, document);
        }
        for root in roots::all(Registry::builtin()) {
            let key = root.key.clone();
            let known = before.and_then(|before| before.documents.get(&key)).cloned();
            let document = known.unwrap_or_else(|| {
                Arc::new(Document {
                    of: Vec::new(),
                    from: None,
                    compressed: CompressedDocument::json(&other_document(root)),
                })
            });
            listed.insert(key.clone(), json!({"serverRelativeURL": document.url(&key)}));
            documents.insert(key, document);
        }
        for remote in now.remotes.iter() {
            let key = names::document_key(&remote.group, &remote.version);
            let url = match (&remote.document, &remote.specification) {
                (Some(url), _) => url.clone(),
                (None, Some(specification)) => {
                    let is_same = |known: &&Arc<Document>| {
                        known.from.as_ref().is_some_and(|from| Arc::ptr_eq(from, specification))
                    };
                    let known = before.and_then(|before| before.documents.get(&key)).filter(is_same);
                    let document = known.cloned().unwrap_or_else(|| Arc::new(Document::converted(specification)));
                    let url = document.url(&key);
                    documents.insert(key.clone(), document);
                    url
                }
                (None, None) => continue,
            };
            listed.insert(key, json!({"serverRelativeURL": url}));
        }
        let body = Bytes::from(json!({ "paths": listed }).to_string());
        let etag = format!("\"{}\"", hash(&body));
        Self { body, etag, documents }
    }

    /// The document of a group and version, by its key.
    pub(super) fn get(&self, key: &str) -> Option<&CompressedDocument> {
        Some(&self.documents.get(key)?.compressed)
    }
}

// === impl Document ===

impl Document {
    /// The document for a server that has no v3 document of its own.
    fn converted(specification: &Arc<Specification>) -> Self {
        Self { of: Vec::new(), from: Some(specification.clone()), compressed: specification.converted() }
    }

    fn url(&self, key: &str) -> String {
        format!("{PREFIX}/{key}?hash={}", self.compressed.hash)
    }
}

/// The document of one group and version.
pub(super) fn document(group: &str, version: &str, customs: &[&Custom]) -> impl Serialize + use<> {
    let kinds = Registry::builtin();
    let mut schemas = Schemas::new(kinds, Dialect::V3);
    let mut paths = Encoded::default();
    let own = kinds.iter().any(|kind| kind.group == group && kind.version == version);
    if own {
        schemas.share(group, version);
        paths::add(kinds, group, version, &mut schemas, &mut paths);
    }
    for Custom { kind, .. } in customs {
        paths::add_custom(kind, &mut schemas, &mut paths);
    }
    for custom in customs {
        for (name, definition) in custom::types(&custom.kind, &custom.version(), &mut schemas) {
            schemas.add(name, &definition);
        }
    }
    written(schemas, paths, if own { INFO } else { CUSTOM_INFO })
}

/// The document of a non-resource path.
pub(super) fn other_document(root: Root) -> impl Serialize + use<> {
    let mut schemas = Schemas::new(Registry::builtin(), Dialect::V3);
    let mut paths = Encoded::default();
    root.add(&mut schemas, &mut paths);
    written(schemas, paths, INFO)
}

fn written(schemas: Schemas<'_>, paths: Encoded, info: Info) -> Written {
    let components = Components { schemas: schemas.finish(), security_schemes: bearer_token() };
    Written { openapi: "3.0.0", info: json!(info), paths, components }
}
