//! OpenAPI: `/openapi/v3` (an index, and a document per group and version) and `/openapi/v2` (one document).
//!
//! A document is built from the kinds' schemas on its first request, on a separate thread, and cached compressed. When a
//! CustomResourceDefinition changes, only its parts are rebuilt ([`latest`]).

mod compressed;
mod converted;
mod custom;
mod encoded;
mod latest;
mod names;
mod operation;
mod paths;
mod protobuf;
mod remotes;
mod roots;
mod schemas;
mod specification;
mod v2;
mod v3;

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde_json::{Value, json};
use sha2::{Digest, Sha512};
use trireme_kinds::Registry;
use trireme_machinery::status::Status;

use crate::cache::CacheReader;
use crate::contract::{Body, Documents, Page, RawResponse, Request};
use crate::error::Error;
use crate::input::options::media_type;
use compressed::CompressedDocument;
use latest::{Built, Latest, Sources};
pub(crate) use remotes::{Remote, Remotes};
use schemas::Dialect;
pub(crate) use specification::Specification;
use v2::{Form, Whole};
use v3::Index;

const JSON: &str = "application/json";
/// Swagger 2.0 as protobuf. A request may have `@` in place of the first dot, but that is invalid in a media type, so
/// responses never use it.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const PROTOBUF_OLD: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const PREFIX: &str = "/openapi/v3";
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
    v3: Latest<Index>,
    json: Latest<Whole>,
    protobuf: Latest<Whole>,
}

#[derive(serde::Serialize)]
struct Info {
    title: &'static str,
    version: &'static str,
}

impl OpenApi {
    /// Serves the documents of the kinds that `reader` sees and of aggregated API servers.
    pub(crate) fn new(reader: CacheReader, remotes: Arc<ArcSwap<Remotes>>) -> Result<Self, Error> {
        let sources = Sources::new(reader, remotes)?;
        let inner = Inner { sources, v3: Latest::default(), json: Latest::default(), protobuf: Latest::default() };
        Ok(Self { inner: Arc::new(inner) })
    }

    fn make_index(&self) -> Arc<Built<Index>> {
        let Inner { sources, v3, .. } = &*self.inner;
        v3.renew(sources, |before, now| Index::new(before, now, sources))
    }

    fn whole(&self, form: Form) -> &Latest<Whole> {
        match form {
            Form::Json => &self.inner.json,
            Form::Protobuf => &self.inner.protobuf,
        }
    }

    fn make_whole(&self, form: Form) -> Arc<Built<Whole>> {
        let sources = &self.inner.sources;
        self.whole(form).renew(sources, |before, now| Whole::new(form, before, now, sources))
    }

    fn v3(&self, key: &str, request: &Request) -> Option<Page> {
        let index = self.inner.v3.get().unwrap_or_else(|| self.make_index());
        let compressed = index.value.get(key)?;
        let requested = request.param("hash");
        if requested.is_some_and(|requested| requested != compressed.hash) && !is_known(compressed, request) {
            let location = format!("{PREFIX}/{key}?hash={}", compressed.hash);
            let headers = vec![("Location".to_owned(), location)];
            let body = Body::Full(Bytes::new());
            return Some(Page::Raw(RawResponse { code: 301, content_type: "application/json".into(), headers, body }));
        }
        Some(respond(compressed, request, requested.is_some()))
    }
}

/// The group versions of the kinds.
fn group_versions(kinds: &Registry) -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = Vec::new();
    for kind in kinds.iter() {
        let pair = (kind.group.clone(), kind.version.clone());
        if !all.contains(&pair) {
            all.push(pair);
        }
    }
    all
}

/// The first format of `/openapi/v2` that the client accepts and the server supports.
fn form(accept: &str) -> Option<Form> {
    let is_protobuf = |media_type: &str| matches!(media_type, PROTOBUF | PROTOBUF_OLD);
    let first = accept.split(',').map(media_type).find(|first| is_json(first) || is_protobuf(first));
    match first {
        Some(first) if is_protobuf(first) => Some(Form::Protobuf),
        None if !accept.is_empty() => None,
        _ => Some(Form::Json),
    }
}

fn is_known(compressed: &CompressedDocument, request: &Request) -> bool {
    request.if_none_match.as_deref().and_then(|etag| etag.strip_prefix('"')?.strip_suffix('"'))
        == Some(compressed.hash.as_str())
}

/// Responds with a document in an encoding that the client accepts.
fn respond(compressed: &CompressedDocument, request: &Request, immutable: bool) -> Page {
    let etag = format!("\"{}\"", compressed.hash);
    if is_known(compressed, request) {
        return document(304, compressed.content_type, Body::Full(Bytes::new()), etag, false);
    }
    if !request.gzip {
        return document(200, compressed.content_type, compressed.plain(), etag, immutable);
    }
    let mut response = document(200, compressed.content_type, compressed.compressed(), etag, immutable);
    if let Page::Raw(raw) = &mut response {
        raw.headers.push(("Content-Encoding".to_owned(), "gzip".to_owned()));
    }
    response
}

impl Documents for OpenApi {
    fn preparation(&self, request: &Request) -> Option<Box<dyn FnOnce() + Send>> {
        let (this, sources) = (self.clone(), &self.inner.sources);
        match request.info.path.as_str() {
            "/openapi/v2" => {
                let form = form(&request.accept).filter(|form| !self.whole(*form).is_new(sources))?;
                Some(Box::new(move || _ = this.make_whole(form)))
            }
            path if path.starts_with(PREFIX) && !self.inner.v3.is_new(sources) => {
                Some(Box::new(move || _ = this.make_index()))
            }
            _ => None,
        }
    }

    fn handle(&self, request: &Request) -> Option<Page> {
        let path = request.info.path.as_str();
        if path == "/openapi/v2" {
            let Some(form) = form(&request.accept) else { return Some(not_acceptable()) };
            let whole = self.whole(form).get().unwrap_or_else(|| self.make_whole(form));
            return Some(respond(&whole.value.compressed, request, false));
        }
        let rest = path.strip_prefix(PREFIX)?;
        if rest.is_empty() || rest == "/" {
            let built = self.inner.v3.get().unwrap_or_else(|| self.make_index());
            let Index { body, etag, .. } = &built.value;
            if request.if_none_match.as_deref() == Some(etag.as_str()) {
                return Some(document(304, JSON, Body::Full(Bytes::new()), etag.clone(), false));
            }
            return Some(document(200, JSON, Body::Full(body.clone()), etag.clone(), false));
        }
        let key = rest.strip_prefix('/')?;
        if !accepts_json(&request.accept) {
            return Some(not_acceptable());
        }
        Some(self.v3(key, request).unwrap_or_else(missing))
    }
}

/// Upstream gives no further detail.
fn missing() -> Page {
    Page::Raw(RawResponse {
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

fn not_acceptable() -> Page {
    Page::Status(Box::new(Status::not_acceptable([JSON])))
}

fn document(code: u16, content_type: &str, body: Body, etag: String, immutable: bool) -> Page {
    let mut headers = vec![("ETag".to_owned(), etag), ("Vary".to_owned(), "Accept-Encoding, Accept".to_owned())];
    if immutable {
        headers.push(("Cache-Control".to_owned(), "public, immutable".to_owned()));
    }
    Page::Raw(RawResponse { code, content_type: content_type.into(), headers, body })
}

fn bearer_token() -> Value {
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
