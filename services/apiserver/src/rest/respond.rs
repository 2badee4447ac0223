//! Converts the pipeline's responses to HTTP.

use std::convert::Infallible;

use actix_web::body::SizedStream;
use actix_web::http::StatusCode;
use actix_web::http::header;
use actix_web::web::Payload;
use actix_web::{HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use futures::StreamExt as _;
use trireme_machinery::status::{Status, Termination};

use super::accept::{self, Encoding};
use super::encode::{self, EncodeOptions};
use super::gzip::compress;
use super::list_chunks::ListChunks;
use super::{stream, websocket};
use crate::pipeline::{ApiResponse, Completion};
use crate::types::{Body, Context, RawResponse, Request};

/// Smaller responses are not worth compressing.
const MIN_GZIP_BYTES: usize = 128 << 10;
/// The headers that identify the request's FlowSchema and priority level. They hold UIDs, because names would reveal
/// too much.
const FLOW_SCHEMA_HEADER: &str = "X-Kubernetes-PF-FlowSchema-UID";
const PRIORITY_LEVEL_HEADER: &str = "X-Kubernetes-PF-PriorityLevel-UID";
/// The response header that carries an object's intent, as a `traceparent`.
const INTENT_HEADER: &str = "trireme-intent";
/// The query parameter that adds the field `cause` to the events of a JSON watch.
const CAUSES_PARAMETER: &str = "triremeCauses";

/// Writes the pipeline's result as an HTTP response.
pub(super) fn respond(completion: Completion, request: &Request, options: EncodeOptions, gzip: bool) -> HttpResponse {
    let Completion { context, outcome } = completion;
    match outcome {
        Ok(ApiResponse::Object(reply)) => {
            if let Err(rejection) =
                accept::check_representation(&options.encoding.representation, reply.kind.as_deref(), false)
            {
                return error_response(&context, request, &rejection, &options);
            }
            let body = encode::object(&reply, &options);
            let mut response = builder(&context, reply.code);
            if let Some(intent) = reply.object.intent() {
                response.insert_header((INTENT_HEADER, intent.to_string()));
            }
            send_bytes(response, options.encoding.format.media_type(), body, gzip)
        }
        Ok(ApiResponse::List(reply)) => {
            if let Err(rejection) =
                accept::check_representation(&options.encoding.representation, Some(&reply.kind), true)
            {
                return error_response(&context, request, &rejection, &options);
            }
            let (response, media_type) = (builder(&context, 200), options.encoding.format.media_type());
            if options.encoding == Encoding::default() {
                let chunks = ListChunks::new(*reply);
                return send_chunks(response, media_type, chunks.remaining_len(), chunks, gzip);
            }
            send_bytes(response, media_type, encode::list(&reply, &options), gzip)
        }
        Ok(ApiResponse::Status(reply)) => status_response(&context, &reply, &options.encoding),
        Ok(ApiResponse::Watch(watcher)) => {
            let with_causes = request.query.iter().any(|(name, value)| name == CAUSES_PARAMETER && value == "true");
            stream::respond(builder(&context, 200), *watcher, options, context, with_causes)
        }
        Ok(ApiResponse::Raw(reply)) => raw_response(&context, reply, gzip),
        Err(rejection) => error_response(&context, request, &rejection, &options),
    }
}

/// Responds to a WebSocket request. Streamed responses are sent over the socket.
pub(super) fn over_websocket(
    completion: Completion,
    request: &Request,
    options: EncodeOptions,
    socket: websocket::WebSocketUpgrade,
    payload: Payload,
) -> HttpResponse {
    let Completion { context, outcome } = completion;
    match outcome {
        Ok(ApiResponse::Watch(watcher)) => socket.send(payload, stream::messages(*watcher, options, context)),
        Ok(ApiResponse::Raw(RawResponse { code: 200, body: Body::Stream(log), .. })) => {
            let chunks = tokio_stream::StreamExt::map_while(log, Result::ok);
            // Kubernetes first sends an empty message to signal that the stream is established.
            socket.send(payload, futures::stream::iter([Bytes::new()]).chain(chunks))
        }
        outcome => respond(Completion { context, outcome }, request, options, false),
    }
}

/// Writes an error response.
pub(super) fn error_response(
    context: &Context,
    request: &Request,
    rejection: &Status,
    options: &EncodeOptions,
) -> HttpResponse {
    let is_outside_api = !request.info.path.starts_with("/api");
    if rejection.code == 404 && is_outside_api && !request.info.is_resource {
        return builder(context, 404).content_type("text/plain; charset=utf-8").body("404 page not found\n");
    }
    if rejection.termination == Some(Termination::Overload) {
        let mut response = builder(context, 429);
        set_retry_after(&mut response, rejection);
        response.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        return response.content_type("text/plain; charset=utf-8").body(format!("{}\n", rejection.message));
    }
    status_response(context, rejection, &options.error_encoding)
}

fn set_retry_after(response: &mut HttpResponseBuilder, status: &Status) {
    let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    if seconds > 0 {
        response.insert_header((header::RETRY_AFTER, seconds.to_string()));
    }
}

fn status_response(context: &Context, status: &Status, encoding: &Encoding) -> HttpResponse {
    let code = if status.code == 0 { 200 } else { status.code };
    let mut response = builder(context, code);
    set_retry_after(&mut response, status);
    let value = trireme_machinery::infallible::to_value(status);
    response.content_type(encoding.format.media_type()).body(encode::value(&value, encoding))
}

fn raw_response(context: &Context, reply: RawResponse, gzip: bool) -> HttpResponse {
    let gzip =
        gzip && !reply.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(header::CONTENT_ENCODING.as_str()));
    let mut response = builder(context, reply.code);
    for (name, value) in reply.headers {
        response.insert_header((name, value));
    }
    match reply.body {
        Body::Full(body) if body.is_empty() && reply.content_type.is_empty() => response.finish(),
        Body::Full(body) => send_bytes(response, &reply.content_type, body, gzip),
        Body::Stream(stream) => response.content_type(reply.content_type).streaming(stream),
    }
}

/// Starts a response with the common headers.
pub(super) fn builder(context: &Context, code: u16) -> HttpResponseBuilder {
    let mut response = HttpResponse::build(StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR));
    response.insert_header(("Audit-Id", context.audit_id.clone()));
    response.insert_header((header::CACHE_CONTROL, "no-cache, private"));
    if context.is_frozen {
        response.insert_header(header::Date(std::time::SystemTime::from(context.now).into()));
    }
    if let Some(flow) = &context.flow {
        response.insert_header((FLOW_SCHEMA_HEADER, flow.schema.as_str()));
        response.insert_header((PRIORITY_LEVEL_HEADER, flow.level.as_str()));
    }
    if let Some(trace) = context.trace.trace_parent() {
        response.insert_header(("traceparent", trace.to_string()));
    }
    for warning in context.warnings() {
        response.append_header((header::WARNING, warning_header(&warning)));
    }
    response
}

fn warning_header(text: &str) -> String {
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    format!("299 - \"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn send_bytes(response: HttpResponseBuilder, content_type: &str, body: impl Into<Bytes>, gzip: bool) -> HttpResponse {
    let body: Bytes = body.into();
    send_chunks(response, content_type, body.len(), std::iter::once(body), gzip)
}

/// Responds with chunks of a known total length.
fn send_chunks(
    mut response: HttpResponseBuilder,
    content_type: &str,
    length: usize,
    mut chunks: impl Iterator<Item = Bytes> + 'static,
    gzip: bool,
) -> HttpResponse {
    response.content_type(content_type);
    if gzip && length >= MIN_GZIP_BYTES {
        response.insert_header((header::CONTENT_ENCODING, "gzip"));
        response.append_header((header::VARY, "Accept-Encoding"));
        return response.streaming(compress(chunks));
    }
    let first = chunks.next().unwrap_or_default();
    if first.len() == length {
        return response.body(first);
    }
    let all = std::iter::once(first).chain(chunks).map(Ok::<_, Infallible>);
    response.body(SizedStream::new(length as u64, futures::stream::iter(all)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_quoted() {
        assert_eq!(warning_header("unknown field \"spec.x\""), "299 - \"unknown field \\\"spec.x\\\"\"");
    }
}
