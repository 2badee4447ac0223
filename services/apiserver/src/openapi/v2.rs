//! `/openapi/v2`: all kinds in one Swagger 2.0 document.
//!
//! The parts of built-in kinds are built once, and those of a custom resource when its definition changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use trireme_kinds::Registry;
use trireme_machinery::gvk::GroupVersionResource;

use super::compressed::{CompressedDocument, Part};
use super::encoded::Encoded;
use super::latest::{Custom, Moment, Sources};
use super::schemas::{Dialect, Schemas};
use super::{INFO, JSON, PROTOBUF, bearer_token, custom, group_versions, paths, protobuf, roots};

/// The document's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Json,
    Protobuf,
}

/// The document.
pub(super) struct Whole {
    pub(super) compressed: CompressedDocument,
    builtin: Arc<Builtin>,
    customs: BTreeMap<(GroupVersionResource, i64), Parts>,
}

/// The definitions and the paths. In protobuf the first part holds both.
type Parts = [Arc<Part>; 2];

/// The document with only built-in kinds, left unterminated so that more can be appended.
struct Builtin {
    parts: Parts,
    /// The types that it contains.
    names: BTreeSet<Box<str>>,
}

// === impl Whole ===

impl Whole {
    /// Builds the current document, reusing unchanged parts of the previous one.
    pub(super) fn new(form: Form, before: Option<&Self>, now: &Moment, sources: &Sources) -> Self {
        let builtin = before.map_or_else(|| Arc::new(Builtin::new(form)), |before| before.builtin.clone());
        let mut customs = BTreeMap::new();
        for custom in sources.customs(&now.kinds) {
            let id = custom.id();
            let known = before.and_then(|before| before.customs.get(&id)).cloned();
            customs.insert(id, known.unwrap_or_else(|| form.custom(&custom)));
        }
        let mut others: Vec<Parts> = customs.values().cloned().collect();
        let mut taken = None;
        for specification in now.remotes.specifications() {
            let (definitions, paths) = specification.parts(taken.get_or_insert_with(|| builtin.names.clone()));
            others.push(form.more(&definitions, &paths));
        }
        let all: Vec<&Parts> = [&builtin.parts].into_iter().chain(&others).collect();
        let mut parts: Vec<Arc<Part>> =
            [0, 1].iter().flat_map(|at| all.iter().map(move |parts| parts[*at].clone())).collect();
        let content_type = match form {
            Form::Json => {
                parts.push(Part::text(b"}}"));
                JSON
            }
            Form::Protobuf => PROTOBUF,
        };
        Self { compressed: CompressedDocument::of(content_type, &parts), builtin, customs }
    }
}

// === impl Builtin ===

impl Builtin {
    fn new(form: Form) -> Self {
        let kinds = Registry::builtin();
        let mut schemas = Schemas::new(kinds, Dialect::V2);
        let sorted: BTreeSet<_> = group_versions(kinds).into_iter().collect();
        sorted.iter().for_each(|(group, version)| schemas.share(group, version));
        let mut paths = Encoded::default();
        for root in roots::all(kinds) {
            root.add(&mut schemas, &mut paths);
        }
        for (group, version) in group_versions(kinds) {
            paths::add(kinds, &group, &version, &mut schemas, &mut paths);
        }
        let definitions = schemas.finish();
        let head = json!({
            "info": INFO, "security": [{"BearerToken": []}], "securityDefinitions": bearer_token(), "swagger": "2.0",
        });
        let parts = match form {
            Form::Json => {
                let head = head.to_string();
                let open = head.strip_suffix('}').unwrap_or(&head);
                let first = Part::written(|out| {
                    write!(out, "{open},\"definitions\":{{")?;
                    definitions.entries(true, out)
                });
                let second = Part::written(|out| {
                    out.write_all(b"},\"paths\":{")?;
                    paths.entries(true, out)
                });
                [first, second]
            }
            Form::Protobuf => [Part::text(&protobuf::document(&head, &definitions, &paths)), Part::text(b"")],
        };
        Self { parts, names: definitions.names().map(Into::into).collect() }
    }
}

// === impl Form ===

impl Form {
    fn custom(self, custom: &Custom) -> Parts {
        // The types common to all kinds are already among the built-in ones.
        let mut schemas = Schemas::new(Registry::builtin(), Dialect::V2);
        let (mut definitions, mut paths) = (Encoded::default(), Encoded::default());
        for (name, definition) in custom::types(&custom.kind, &custom.version(), &mut schemas) {
            definitions.put(name, &definition);
        }
        paths::add_custom(&custom.kind, &mut schemas, &mut paths);
        self.more(&definitions, &paths)
    }

    /// Encodes definitions and paths to append to the existing ones.
    fn more(self, definitions: &Encoded, paths: &Encoded) -> Parts {
        match self {
            Self::Json => [definitions, paths].map(|entries| Part::written(|out| entries.entries(false, out))),
            Self::Protobuf => [Part::text(&protobuf::more(definitions, paths)), Part::text(b"")],
        }
    }
}
