//! Receives spans over OTLP/HTTP, and serves the part of a trace that the caller may see.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use prost::Message as _;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use trireme_aggregation::{Access, Request, ResourceAccess, Response, authorize};
use trireme_history::{GROUP, TRACES, Trace};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_service::access::Caller;
use trireme_service::tasks;
use trireme_telemetry::outbox::MEDIA_TYPE;

use super::history::split_resource;
use super::{Api, MAX_SUBJECTS, READS};
use crate::db::SpanRow;
use crate::error::Error;
use crate::traces::otlp;
use crate::traces::visibility::{self, Subject};
use crate::writer::AppendSpans;

/// Before and after decompression.
const MAX_BATCH_BYTES: usize = 16 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_SPANS: usize = 50_000;

/// Bounds the memory for batches.
static WRITES: Semaphore = Semaphore::const_new(4);

impl Api {
    /// The API server has authorized the request. A second check would double the requests that a batch causes.
    pub(super) async fn receive_spans(&self, request: Request<'_>) -> Result<Response, Status> {
        let header = |name| request.head.headers.get(name).map(|value| value.as_bytes());
        let encoding = header(CONTENT_ENCODING);
        if header(CONTENT_TYPE) != Some(MEDIA_TYPE.as_bytes()) || encoding.is_some_and(|name| name != b"gzip") {
            let message = format!("the body must be {MEDIA_TYPE}, uncompressed or with gzip");
            return Err(Status::generic(415, "post", &GroupResource::new(GROUP, TRACES), "", &message));
        }
        let is_compressed = encoding.is_some();
        let _permit = WRITES.acquire().await;
        let body = timeout(BODY_TIMEOUT, request.body(MAX_BATCH_BYTES)).await;
        let body = body.map_err(|_| Status::timeout("the body did not arrive in time", 0))??;
        if !self.stores_spans {
            // An empty message reports that all spans were accepted.
            return Ok(Response::bytes(MEDIA_TYPE, Vec::new()));
        }
        let decoded = tasks::blocking(move || decode(&body, is_compressed)).await.map_err(Status::internal)?;
        let (rows, response) =
            decoded.map_err(|error| Status::bad_request(format!("invalid OTLP request: {error}")))?;
        self.writer.send(AppendSpans(rows)).await.map_err(Error::from)??;
        Ok(Response::bytes(MEDIA_TYPE, response))
    }

    /// A trace of which the caller may see nothing is not found.
    pub(super) async fn trace(&self, caller: &Caller, id: &str) -> Result<Trace, Status> {
        let _permit = READS.acquire().await;
        let (spans, more) = self.db.spans(id, MAX_SPANS).await?;
        let subjects = visibility::subjects(&spans);
        let mut visible_since = BTreeMap::new();
        for subject in BTreeSet::from_iter(&subjects).into_iter().take(MAX_SUBJECTS) {
            visible_since.extend(self.visible_since(caller, subject).await?.map(|since| (subject.clone(), since)));
        }
        let mut trace = Trace { spans: visibility::filter(&spans, &subjects, &visible_since), ..Trace::default() };
        if trace.spans.is_empty() {
            return Err(Status::not_found(&GroupResource::new(GROUP, TRACES), id));
        }
        (trace.hidden, trace.more) = (spans.len() - trace.spans.len(), more);
        trace.trace_url = self.jaeger_url.as_ref().map(|url| format!("{url}/trace/{id}")).unwrap_or_default();
        Ok(trace)
    }

    /// The time from which the caller may see spans about a subject, in microseconds.
    pub(super) async fn visible_since(&self, caller: &Caller, subject: &Subject) -> Result<Option<u64>, Status> {
        let (resource, group) = split_resource(&subject.resource);
        let may_list = async |namespace| {
            let list = ResourceAccess { verb: "list", group, version: "*", resource, namespace, name: "" };
            match authorize(&self.client, caller, &Access::Resource(list)).await {
                Err(status) if status.code == 403 => Ok(false),
                result => result.map(|()| true),
            }
        };
        if may_list("").await? {
            return Ok(Some(0));
        }
        if subject.namespace.is_empty() || !may_list(&subject.namespace).await? {
            return Ok(None);
        }
        Ok(self.namespace_created_at(&subject.namespace).await?.as_microsecond().try_into().ok())
    }
}

/// Returns the rows to store, and the encoded response.
fn decode(body: &[u8], is_compressed: bool) -> Result<(Vec<SpanRow>, Vec<u8>), String> {
    let mut inflated = Vec::new();
    if is_compressed {
        let mut decoder = MultiGzDecoder::new(body).take(MAX_BATCH_BYTES as u64 + 1);
        if decoder.read_to_end(&mut inflated).map_err(|error| error.to_string())? > MAX_BATCH_BYTES {
            return Err(format!("it is larger than {MAX_BATCH_BYTES} bytes"));
        }
    }
    let batch = otlp::decode(if is_compressed { &inflated } else { body }).map_err(|error| error.to_string())?;
    let rows = batch.traces.into_iter().map(|(id, spans)| SpanRow::new(id, &spans));
    Ok((rows.collect(), batch.response.encode_to_vec()))
}
