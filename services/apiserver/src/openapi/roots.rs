//! Non-resource paths, each of which has its own document in `/openapi/v3`.

use serde_json::{Value, json};
use trireme_kinds::Registry;

use super::encoded::EncodedMap;
use super::operation::{self, MEDIA_TYPES, OK, Operation};
use super::schemas::{META, Schemas, VERSION_INFO};
use super::{JSON, names};

/// A non-resource path.
pub(super) struct NonResourcePath {
    /// The path without the slashes around it, which is its document's key.
    pub(super) key: String,
    tag: String,
    description: &'static str,
    id: String,
    /// The response type; `None` means a string.
    ty: Option<String>,
    produces: &'static [&'static str],
}

/// All roots, with those of API groups last.
pub(super) fn all(kinds: &Registry) -> Vec<NonResourcePath> {
    let root = |key: &str, tag: &str, description: &'static str, id: &str, ty, produces: &'static [&'static str]| {
        NonResourcePath { key: key.to_owned(), tag: tag.to_owned(), description, id: id.to_owned(), ty, produces }
    };
    let meta = |name: &str| Some(format!("{META}.{name}"));
    let versions = "get available API versions";
    let configuration = "get service account issuer OpenID configuration, also known as the 'OIDC discovery doc'";
    let keys = "get service account issuer OpenID JSON Web Key Set (contains public token verification keys)";
    let version_info = "get the version information for this server";
    let mut roots = vec![
        root("api", "core", versions, "getCoreAPIVersions", meta("APIVersions"), MEDIA_TYPES),
        root("apis", "apis", versions, "getAPIVersions", meta("APIGroupList"), MEDIA_TYPES),
        root("version", "version", version_info, "getCodeVersion", Some(VERSION_INFO.to_owned()), &[JSON]),
        root(
            ".well-known/openid-configuration",
            "WellKnown",
            configuration,
            "getServiceAccountIssuerOpenIDConfiguration",
            None,
            &[JSON],
        ),
        root(
            "openid/v1/jwks",
            "openid",
            keys,
            "getServiceAccountIssuerOpenIDKeyset",
            None,
            &["application/jwk-set+json"],
        ),
    ];
    let mut groups: Vec<&str> =
        kinds.iter().map(|kind| kind.group.as_str()).filter(|group| !group.is_empty()).collect();
    groups.sort_unstable();
    groups.dedup();
    for group in groups {
        let (tag, id) = (names::camel_case_group(group), format!("get{}APIGroup", names::pascal_case_group(group)));
        roots.push(root(
            &format!("apis/{group}"),
            &tag,
            "get information of a group",
            &id,
            meta("APIGroup"),
            MEDIA_TYPES,
        ));
    }
    roots
}

// === impl NonResourcePath ===

impl NonResourcePath {
    /// Adds the path and the types of its response.
    pub(super) fn add_to(self, schemas: &mut Schemas<'_>, paths: &mut EncodedMap) {
        let response_schema = self.ty.map_or_else(|| json!({"type": "string"}), |ty| schemas.add_reference(&ty));
        // Requests for the issuer's documents declare no media types.
        let consumes: &[&str] = if response_schema.get("type").is_some() { &[] } else { self.produces };
        let get = Operation {
            method: "get",
            tag: self.tag,
            description: self.description.to_owned(),
            id: self.id,
            action: "",
            gvk: None,
            parameters: Vec::new(),
            body: None,
            consumes,
            response_schema,
            produces: self.produces,
            codes: OK,
        };
        let path: Value = operation::path(schemas.dialect(), vec![get]);
        paths.put(format!("/{}/", self.key), &path);
    }
}
