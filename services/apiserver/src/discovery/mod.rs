//! Discovery: `/api`, `/apis`, and the resources of every group and version.
//!
//! Documents are generated from a [`Registry`] and cached with their hash as `ETag`, until the set of kinds changes.

mod aggregated;
mod groups;
mod introspection;
mod latest;
mod legacy;
mod paths;
mod version;

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use sha2::{Digest, Sha256, Sha512};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::gvk;

pub(crate) use introspection::Introspection;
pub(crate) use latest::DiscoveryCache;
pub(crate) use paths::all as paths;
pub(crate) use version::version;

use crate::openapi::RemoteApis;
use crate::rest;
use crate::rest::accept::{self, Encoding, Format};
use crate::types::{Body, DocumentResponse, RawResponse, Request};

/// All discovery documents of a set of kinds.
pub(crate) struct Discovery {
    documents: HashMap<String, Document>,
    api: Document,
    apis: Document,
}

/// A document, encoded once.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    /// Its bytes.
    pub(crate) body: Bytes,
    /// Its hash, quoted.
    pub(crate) etag: String,
}

impl Document {
    /// Encodes a document.
    #[must_use]
    pub(crate) fn new(value: &Value) -> Self {
        let body = Bytes::from(value.to_string());
        let etag = format!("\"{}\"", hex::encode_upper(Sha512::digest(&body)));
        Self { body, etag }
    }

    /// Encodes the document in a format other than JSON, which is rarely requested.
    fn encode_as(&self, encoding: &Encoding) -> Bytes {
        match encoding.format {
            Format::Json => self.body.clone(),
            _ => serde_json::from_slice(&self.body)
                .map(|value| rest::encode_value(&value, encoding))
                .unwrap_or_default()
                .into(),
        }
    }
}

/// The media type parameters of aggregated discovery.
const AGGREGATED_PARAMETERS: &str = ";g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

impl Discovery {
    /// Builds the documents for `registry` and for aggregated servers. `address` is the server address advertised for
    /// the client CIDR `0.0.0.0/0`.
    #[must_use]
    pub(crate) fn new(registry: &Registry, remotes: &RemoteApis, address: &str) -> Self {
        let mut documents = HashMap::new();
        let mut put = |path: String, value: &Value| _ = documents.insert(path, Document::new(value));
        put("/api".into(), &legacy::versions(address));
        put("/apis".into(), &legacy::groups(registry, remotes));
        put("/version".into(), &version());
        put("/".into(), &json!({ "paths": paths(registry, remotes) }));
        for group in groups::served(registry, remotes) {
            if !group.name.is_empty() {
                put(format!("/apis/{}", group.name), &legacy::group(&group, true));
            }
            // An aggregated server serves the documents of its own versions.
            for version in group.versions.iter().filter(|version| remotes.get(&group.name, version).is_none()) {
                put(gvk::path(&group.name, version), &legacy::resources(registry, &group.name, version));
            }
        }
        Self {
            documents,
            api: Document::new(&aggregated::list(registry, remotes, true)),
            apis: Document::new(&aggregated::list(registry, remotes, false)),
        }
    }

    fn respond(&self, request: &Request) -> Option<DocumentResponse> {
        let path = match request.info.path.as_str() {
            "/" => "/",
            path => path.trim_end_matches('/'),
        };
        let document = self.documents.get(path)?;
        let aggregated = match path {
            "/api" => Some(&self.api),
            "/apis" => Some(&self.apis),
            _ => None,
        };
        let if_none_match = request.if_none_match.as_deref();
        if let Some((list, format)) = aggregated.zip(accept::negotiate_aggregated(&request.accept)) {
            return Some(respond(
                list,
                &Encoding { format, ..Encoding::default() },
                AGGREGATED_PARAMETERS,
                if_none_match,
                true,
            ));
        }
        // These two are not API objects.
        let is_json = matches!(path, "/" | "/version");
        Some(match if is_json { Some(Encoding::default()) } else { accept::negotiate_format(&request.accept) } {
            Some(encoding) => respond(document, &encoding, "", if_none_match, aggregated.is_some()),
            None => DocumentResponse::Status(Box::new(accept::not_acceptable())),
        })
    }
}

fn respond(
    document: &Document,
    encoding: &Encoding,
    parameters: &str,
    if_none_match: Option<&str>,
    varies_by_accept: bool,
) -> DocumentResponse {
    let mut headers = Vec::new();
    if varies_by_accept {
        headers.push(("Vary".to_owned(), "Accept".to_owned()));
        if parameters == AGGREGATED_PARAMETERS {
            headers.push(("ETag".to_owned(), document.etag.clone()));
            headers.push(("Cache-Control".to_owned(), "public".to_owned()));
        }
    }
    let unchanged = parameters == AGGREGATED_PARAMETERS && if_none_match == Some(document.etag.as_str());
    let (code, body) = if unchanged { (304, Bytes::new()) } else { (200, document.encode_as(encoding)) };
    let content_type = format!("{}{parameters}", encoding.format.media_type());
    DocumentResponse::Raw(RawResponse { code, content_type, headers, body: Body::Full(body) })
}

/// Kinds that upstream still stores in an older version, whose hash clients know. Trireme stores them as v1, which
/// upstream can read.
const UPSTREAM_STORAGE_VERSIONS: [(&str, &str, &str); 5] = [
    ("apiextensions.k8s.io", "customresourcedefinitions", "v1beta1"),
    ("certificates.k8s.io", "clustertrustbundles", "v1beta1"),
    ("certificates.k8s.io", "podcertificaterequests", "v1beta1"),
    ("resource.k8s.io", "devicetaintrules", "v1beta2"),
    ("storagemigration.k8s.io", "storageversionmigrations", "v1beta1"),
];

/// The hash that lets clients detect a change of a kind's storage version.
fn storage_version_hash(kind: &Kind) -> String {
    let (group, version) = gvk::split_api_version(&kind.storage_version);
    let stored = UPSTREAM_STORAGE_VERSIONS.iter().find(|(g, plural, _)| *g == group && *plural == kind.plural);
    let version = stored.map_or(version, |(_, _, version)| *version);
    let digest = Sha256::digest(format!("{group}/{version}/{}", kind.kind));
    STANDARD.encode(&digest[..8])
}

#[cfg(test)]
mod tests;
