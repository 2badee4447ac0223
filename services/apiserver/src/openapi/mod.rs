//! OpenAPI: `/openapi/v3` (an index, and a document per group and version) and `/openapi/v2` (one document).
//!
//! A document is built from the kinds' schemas on its first request, on a separate thread, and cached compressed. When
//! a CustomResourceDefinition changes, only its parts are rebuilt ([`memoize`]).

mod compressed;
mod custom;
mod encoded;
mod memoize;
mod names;
mod operation;
mod paths;
mod protobuf;
mod remotes;
mod roots;
mod schemas;
mod specification;
mod v2;
mod v2_to_v3;
mod v3;

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde_json::{Value, json};
use sha2::{Digest, Sha512};
use trireme_kinds::Registry;
use trireme_machinery::status::Status;

use crate::cache::CacheReader;
use crate::error::Error;
use crate::input::options::media_type;
use crate::types::{Body, DocumentResponse, Documents, RawResponse, Request};
use compressed::CompressedDocument;
use memoize::{Entry, Memoized, Sources};
pub(crate) use remotes::{RemoteApi, RemoteApis};
use schemas::Dialect;
pub(crate) use specification::Specification;
use v2::{Format, V2Document};
use v3::Index;

const JSON: &str = "application/json";
/// Swagger 2.0 as protobuf. A request may have `@` in place of the first dot, but that is invalid in a media type, so
/// responses never use it.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const PROTOBUF_LEGACY: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const V3_PREFIX: &str = "/openapi/v3";
const INFO: Info = Info { title: "Kubernetes", version: "1.37" };
/// The info of a document that has only custom resources.
const CUSTOM_INFO: Info = Info { title: "Kubernetes CRD Swagger", version: "v0.1.0" };

/// Serves `/openapi/…`.
#[derive(Clone)]
pub(crate) struct OpenApi {
    inner: Arc<Inner>,
}

struct Inner {
    sources: Sources,
    v3: Memoized<Index>,
    json: Memoized<V2Document>,
    protobuf: Memoized<V2Document>,
}

#[derive(serde::Serialize)]
struct Info {
    title: &'static str,
    version: &'static str,
}

impl OpenApi {
    /// Serves the documents of the kinds that `reader` sees and of aggregated API servers.
    pub(crate) fn new(reader: CacheReader, remotes: Arc<ArcSwap<RemoteApis>>) -> Result<Self, Error> {
        let sources = Sources::new(reader, remotes)?;
        let inner =
            Inner { sources, v3: Memoized::default(), json: Memoized::default(), protobuf: Memoized::default() };
        Ok(Self { inner: Arc::new(inner) })
    }

    fn build_v3(&self) -> Arc<Entry<Index>> {
        let Inner { sources, v3, .. } = &*self.inner;
        v3.rebuild(sources, |previous, snapshot| Index::new(previous, snapshot, sources))
    }

    fn v2(&self, format: Format) -> &Memoized<V2Document> {
        match format {
            Format::Json => &self.inner.json,
            Format::Protobuf => &self.inner.protobuf,
        }
    }

    fn build_v2(&self, format: Format) -> Arc<Entry<V2Document>> {
        let sources = &self.inner.sources;
        self.v2(format).rebuild(sources, |previous, snapshot| V2Document::new(format, previous, snapshot, sources))
    }

    fn serve_v3(&self, key: &str, request: &Request) -> Option<DocumentResponse> {
        let index = self.inner.v3.get().unwrap_or_else(|| self.build_v3());
        let compressed = index.value.get(key)?;
        let requested = request.param("hash");
        if requested.is_some_and(|requested| requested != compressed.hash) && !etag_matches(compressed, request) {
            let location = format!("{V3_PREFIX}/{key}?hash={}", compressed.hash);
            let headers = vec![("Location".to_owned(), location)];
            let body = Body::Full(Bytes::new());
            return Some(DocumentResponse::Raw(RawResponse {
                code: 301,
                content_type: "application/json".into(),
                headers,
                body,
            }));
        }
        Some(respond(compressed, request, requested.is_some()))
    }
}

/// The group versions of the kinds.
fn group_versions(kinds: &Registry) -> Vec<(String, String)> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    for kind in kinds.iter() {
        let pair = (kind.group.clone(), kind.version.clone());
        if !pairs.contains(&pair) {
            pairs.push(pair);
        }
    }
    pairs
}

/// The first format of `/openapi/v2` that the client accepts and the server supports.
fn negotiate_format(accept: &str) -> Option<Format> {
    let is_protobuf = |media_type: &str| matches!(media_type, PROTOBUF | PROTOBUF_LEGACY);
    let first = accept.split(',').map(media_type).find(|first| is_json(first) || is_protobuf(first));
    match first {
        Some(first) if is_protobuf(first) => Some(Format::Protobuf),
        None if !accept.is_empty() => None,
        _ => Some(Format::Json),
    }
}

fn etag_matches(compressed: &CompressedDocument, request: &Request) -> bool {
    request.if_none_match.as_deref().and_then(|etag| etag.strip_prefix('"')?.strip_suffix('"'))
        == Some(compressed.hash.as_str())
}

/// Responds with a document in an encoding that the client accepts.
fn respond(compressed: &CompressedDocument, request: &Request, immutable: bool) -> DocumentResponse {
    let etag = format!("\"{}\"", compressed.hash);
    if etag_matches(compressed, request) {
        return document_response(304, compressed.content_type, Body::Full(Bytes::new()), etag, false);
    }
    if !request.gzip {
        return document_response(200, compressed.content_type, compressed.uncompressed(), etag, immutable);
    }
    let mut response = document_response(200, compressed.content_type, compressed.compressed(), etag, immutable);
    if let DocumentResponse::Raw(raw) = &mut response {
        raw.headers.push(("Content-Encoding".to_owned(), "gzip".to_owned()));
    }
    response
}

impl Documents for OpenApi {
    fn blocking_setup(&self, request: &Request) -> Option<Box<dyn FnOnce() + Send>> {
        let (this, sources) = (self.clone(), &self.inner.sources);
        match request.info.path.as_str() {
            "/openapi/v2" => {
                let format =
                    negotiate_format(&request.accept).filter(|format| !self.v2(*format).is_current(sources))?;
                Some(Box::new(move || _ = this.build_v2(format)))
            }
            path if path.starts_with(V3_PREFIX) && !self.inner.v3.is_current(sources) => {
                Some(Box::new(move || _ = this.build_v3()))
            }
            _ => None,
        }
    }

    fn handle(&self, request: &Request) -> Option<DocumentResponse> {
        let path = request.info.path.as_str();
        if path == "/openapi/v2" {
            let Some(format) = negotiate_format(&request.accept) else { return Some(not_acceptable()) };
            let v2 = self.v2(format).get().unwrap_or_else(|| self.build_v2(format));
            return Some(respond(&v2.value.compressed, request, false));
        }
        let rest = path.strip_prefix(V3_PREFIX)?;
        if rest.is_empty() || rest == "/" {
            let index = self.inner.v3.get().unwrap_or_else(|| self.build_v3());
            let Index { body, etag, .. } = &index.value;
            if request.if_none_match.as_deref() == Some(etag.as_str()) {
                return Some(document_response(304, JSON, Body::Full(Bytes::new()), etag.clone(), false));
            }
            return Some(document_response(200, JSON, Body::Full(body.clone()), etag.clone(), false));
        }
        let key = rest.strip_prefix('/')?;
        if !accepts_json(&request.accept) {
            return Some(not_acceptable());
        }
        Some(self.serve_v3(key, request).unwrap_or_else(not_found))
    }
}

/// A 404 with an empty body, as upstream returns.
fn not_found() -> DocumentResponse {
    DocumentResponse::Raw(RawResponse {
        code: 404,
        content_type: String::new(),
        headers: Vec::new(),
        body: Body::Full(Bytes::new()),
    })
}

fn accepts_json(accept: &str) -> bool {
    accept.is_empty() || accept.split(',').map(media_type).any(is_json)
}

fn is_json(media_type: &str) -> bool {
    matches!(media_type, JSON | "application/*" | "*/*")
}

fn not_acceptable() -> DocumentResponse {
    DocumentResponse::Status(Box::new(Status::not_acceptable([JSON])))
}

fn document_response(code: u16, content_type: &str, body: Body, etag: String, immutable: bool) -> DocumentResponse {
    let mut headers = vec![("ETag".to_owned(), etag), ("Vary".to_owned(), "Accept-Encoding, Accept".to_owned())];
    if immutable {
        headers.push(("Cache-Control".to_owned(), "public, immutable".to_owned()));
    }
    DocumentResponse::Raw(RawResponse { code, content_type: content_type.into(), headers, body })
}

fn bearer_security_scheme() -> Value {
    json!({"BearerToken": {
        "type": "apiKey", "description": "Bearer Token authentication", "name": "authorization", "in": "header",
    }})
}

fn hash(bytes: &[u8]) -> String {
    hex::encode_upper(Sha512::digest(bytes))
}

/// A schema reference to a type, for building operations.
fn reference(dialect: Dialect, name: &str) -> Value {
    json!({"$ref": format!("{}{name}", dialect.prefix())})
}

#[cfg(test)]
mod tests;
