//! `/openapi/v2`: all kinds in one Swagger 2.0 document.
//!
//! The parts of built-in kinds are built once, and those of a custom resource when its definition changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use trireme_kinds::Registry;
use trireme_machinery::gvk::GroupVersionResource;

use super::compressed::{CompressedDocument, Part};
use super::encoded::EncodedMap;
use super::memoize::{CustomResource, Snapshot, Sources};
use super::schemas::{Dialect, Schemas};
use super::{INFO, JSON, PROTOBUF, bearer_security_scheme, custom, group_versions, paths, protobuf, roots};

/// The document's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Protobuf,
}

/// The encoded `/openapi/v2` document, and the parts that the next build can reuse.
pub(super) struct V2Document {
    pub(super) compressed: CompressedDocument,
    builtin: Arc<Builtin>,
    custom_resources: BTreeMap<(GroupVersionResource, i64), Parts>,
}

/// The definitions and the paths. In protobuf the first part holds both.
type Parts = [Arc<Part>; 2];

/// The document with only built-in kinds, left unterminated so that more can be appended.
struct Builtin {
    parts: Parts,
    /// The names of its definitions.
    names: BTreeSet<Box<str>>,
}

// === impl V2Document ===

impl V2Document {
    /// Builds the current document, reusing unchanged parts of the previous one.
    pub(super) fn new(format: Format, previous: Option<&Self>, snapshot: &Snapshot, sources: &Sources) -> Self {
        let builtin = previous.map_or_else(|| Arc::new(Builtin::new(format)), |previous| previous.builtin.clone());
        let mut custom_resources = BTreeMap::new();
        for resource in sources.custom_resources(&snapshot.kinds) {
            let id = resource.id();
            let cached = previous.and_then(|previous| previous.custom_resources.get(&id)).cloned();
            custom_resources.insert(id, cached.unwrap_or_else(|| format.encode_custom(&resource)));
        }
        let mut additions: Vec<Parts> = custom_resources.values().cloned().collect();
        let mut used_names = None;
        for specification in snapshot.remotes.specifications() {
            let (definitions, paths) = specification.parts(used_names.get_or_insert_with(|| builtin.names.clone()));
            additions.push(format.encode_additions(&definitions, &paths));
        }
        let all_parts: Vec<&Parts> = [&builtin.parts].into_iter().chain(&additions).collect();
        let mut parts: Vec<Arc<Part>> =
            [0, 1].iter().flat_map(|at| all_parts.iter().map(move |parts| parts[*at].clone())).collect();
        let content_type = match format {
            Format::Json => {
                parts.push(Part::from_bytes(b"}}"));
                JSON
            }
            Format::Protobuf => PROTOBUF,
        };
        Self { compressed: CompressedDocument::from_parts(content_type, &parts), builtin, custom_resources }
    }
}

// === impl Builtin ===

impl Builtin {
    fn new(format: Format) -> Self {
        let kinds = Registry::builtin();
        let mut schemas = Schemas::new(kinds, Dialect::V2);
        let sorted: BTreeSet<_> = group_versions(kinds).into_iter().collect();
        sorted.iter().for_each(|(group, version)| schemas.add_shared_kinds(group, version));
        let mut paths = EncodedMap::default();
        for root in roots::all(kinds) {
            root.add_to(&mut schemas, &mut paths);
        }
        for (group, version) in group_versions(kinds) {
            paths::add(kinds, &group, &version, &mut schemas, &mut paths);
        }
        let definitions = schemas.finish();
        let head = json!({
            "info": INFO, "security": [{"BearerToken": []}], "securityDefinitions": bearer_security_scheme(), "swagger": "2.0",
        });
        let parts = match format {
            Format::Json => {
                let head = head.to_string();
                let unterminated = head.strip_suffix('}').unwrap_or(&head);
                let first = Part::from_writer(|out| {
                    write!(out, "{unterminated},\"definitions\":{{")?;
                    definitions.write_entries(true, out)
                });
                let second = Part::from_writer(|out| {
                    out.write_all(b"},\"paths\":{")?;
                    paths.write_entries(true, out)
                });
                [first, second]
            }
            Format::Protobuf => {
                [Part::from_bytes(&protobuf::document(&head, &definitions, &paths)), Part::from_bytes(b"")]
            }
        };
        Self { parts, names: definitions.keys().map(Into::into).collect() }
    }
}

// === impl Format ===

impl Format {
    fn encode_custom(self, resource: &CustomResource) -> Parts {
        // The types common to all kinds are already among the built-in ones.
        let mut schemas = Schemas::new(Registry::builtin(), Dialect::V2);
        let (mut definitions, mut paths) = (EncodedMap::default(), EncodedMap::default());
        for (name, definition) in custom::types(&resource.kind, &resource.version(), &mut schemas) {
            definitions.put(name, &definition);
        }
        paths::add_custom(&resource.kind, &mut schemas, &mut paths);
        self.encode_additions(&definitions, &paths)
    }

    /// Encodes definitions and paths to append to the existing ones.
    fn encode_additions(self, definitions: &EncodedMap, paths: &EncodedMap) -> Parts {
        match self {
            Self::Json => {
                [definitions, paths].map(|entries| Part::from_writer(|out| entries.write_entries(false, out)))
            }
            Self::Protobuf => {
                [Part::from_bytes(&protobuf::encode_additions(definitions, paths)), Part::from_bytes(b"")]
            }
        }
    }
}
