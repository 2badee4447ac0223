//! `/openapi/v3`: a document for each group and version, and an index of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Map, Value, json};
use trireme_kinds::Registry;
use trireme_machinery::gvk::GroupVersionResource;

use super::compressed::CompressedDocument;
use super::encoded::EncodedMap;
use super::memoize::{CustomResource, Snapshot, Sources};
use super::roots::{self, NonResourcePath};
use super::schemas::{Dialect, Schemas};
use super::{
    CUSTOM_INFO, INFO, Info, Specification, V3_PREFIX, bearer_security_scheme, custom, group_versions, hash, names,
    paths,
};

/// The `/openapi/v3` index, and the documents that it lists.
pub(super) struct Index {
    pub(super) body: Bytes,
    pub(super) etag: String,
    documents: BTreeMap<String, Arc<Document>>,
}

struct Document {
    /// The custom resources in it.
    custom_ids: Vec<(GroupVersionResource, i64)>,
    /// The aggregated API server's document, if this one was converted from it.
    source: Option<Arc<Specification>>,
    compressed: CompressedDocument,
}

/// The fields are in encoding order.
#[derive(Serialize)]
struct V3Document {
    components: Components,
    info: Value,
    openapi: &'static str,
    paths: EncodedMap,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Components {
    #[serde(skip_serializing_if = "EncodedMap::is_empty")]
    schemas: EncodedMap,
    security_schemes: Value,
}

// === impl Index ===

impl Index {
    /// Builds the current documents, reusing unchanged ones.
    pub(super) fn new(previous: Option<&Self>, snapshot: &Snapshot, sources: &Sources) -> Self {
        let custom_resources = sources.custom_resources(&snapshot.kinds);
        let (mut urls, mut documents) = (Map::new(), BTreeMap::new());
        for (group, version) in group_versions(&snapshot.kinds) {
            let key = names::document_key(&group, &version);
            let in_version = |custom: &&CustomResource| custom.kind.group == group && custom.kind.version == version;
            let custom_resources: Vec<&CustomResource> = custom_resources.iter().filter(in_version).collect();
            let custom_ids: Vec<_> = custom_resources.iter().map(|custom| custom.id()).collect();
            let is_same = |cached: &&Arc<Document>| cached.source.is_none() && cached.custom_ids == custom_ids;
            let cached = previous.and_then(|previous| previous.documents.get(&key)).filter(is_same);
            let document = cached.cloned().unwrap_or_else(|| {
                let compressed = CompressedDocument::json(&document(&group, &version, &custom_resources));
                Arc::new(Document { custom_ids, source: None, compressed })
            });
            urls.insert(key.clone(), json!({"serverRelativeURL": document.url(&key)}));
            documents.insert(key, document);
        }
        for root in roots::all(Registry::builtin()) {
            let key = root.key.clone();
            let cached = previous.and_then(|previous| previous.documents.get(&key)).cloned();
            let document = cached.unwrap_or_else(|| {
                Arc::new(Document {
                    custom_ids: Vec::new(),
                    source: None,
                    compressed: CompressedDocument::json(&root_document(root)),
                })
            });
            urls.insert(key.clone(), json!({"serverRelativeURL": document.url(&key)}));
            documents.insert(key, document);
        }
        for remote in snapshot.remotes.iter() {
            let key = names::document_key(&remote.group, &remote.version);
            let url = match (&remote.openapi_v3_url, &remote.specification) {
                (Some(url), _) => url.clone(),
                (None, Some(specification)) => {
                    let is_same = |cached: &&Arc<Document>| {
                        cached.source.as_ref().is_some_and(|source| Arc::ptr_eq(source, specification))
                    };
                    let cached = previous.and_then(|previous| previous.documents.get(&key)).filter(is_same);
                    let document = cached.cloned().unwrap_or_else(|| Arc::new(Document::from_v2(specification)));
                    let url = document.url(&key);
                    documents.insert(key.clone(), document);
                    url
                }
                (None, None) => continue,
            };
            urls.insert(key, json!({"serverRelativeURL": url}));
        }
        let body = Bytes::from(json!({ "paths": urls }).to_string());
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
    fn from_v2(specification: &Arc<Specification>) -> Self {
        Self { custom_ids: Vec::new(), source: Some(specification.clone()), compressed: specification.to_v3() }
    }

    fn url(&self, key: &str) -> String {
        format!("{V3_PREFIX}/{key}?hash={}", self.compressed.hash)
    }
}

/// The document of one group and version.
pub(super) fn document(group: &str, version: &str, custom_resources: &[&CustomResource]) -> impl Serialize + use<> {
    let kinds = Registry::builtin();
    let mut schemas = Schemas::new(kinds, Dialect::V3);
    let mut paths = EncodedMap::default();
    let is_builtin = kinds.iter().any(|kind| kind.group == group && kind.version == version);
    if is_builtin {
        schemas.add_shared_kinds(group, version);
        paths::add(kinds, group, version, &mut schemas, &mut paths);
    }
    for CustomResource { kind, .. } in custom_resources {
        paths::add_custom(kind, &mut schemas, &mut paths);
    }
    for custom in custom_resources {
        for (name, definition) in custom::types(&custom.kind, &custom.version(), &mut schemas) {
            schemas.add(name, &definition);
        }
    }
    assemble(schemas, paths, if is_builtin { INFO } else { CUSTOM_INFO })
}

/// The document of a non-resource path.
pub(super) fn root_document(root: NonResourcePath) -> impl Serialize + use<> {
    let mut schemas = Schemas::new(Registry::builtin(), Dialect::V3);
    let mut paths = EncodedMap::default();
    root.add_to(&mut schemas, &mut paths);
    assemble(schemas, paths, INFO)
}

fn assemble(schemas: Schemas<'_>, paths: EncodedMap, info: Info) -> V3Document {
    let components = Components { schemas: schemas.finish(), security_schemes: bearer_security_scheme() };
    V3Document { openapi: "3.0.0", info: json!(info), paths, components }
}
