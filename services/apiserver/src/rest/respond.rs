//! Converts the pipeline's responses to HTTP.

use std::convert::Infallible;

use actix_web::body::SizedStream;
use actix_web::http::StatusCode;
use actix_web::http::header;
use actix_web::web::Payload;
use actix_web::{HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use futures::StreamExt as _;
use trireme_machinery::status::Status;

use super::accept::{self, Form};
use super::encode::{self, Style};
use super::gzip::compressed;
use super::list_chunks::ListChunks;
use super::{stream, websocket};
use crate::contract::{Body, Context, RawResponse, Request};
use crate::pipeline::limit::TOO_MANY;
use crate::pipeline::{ApiResponse, Served};

/// Smaller responses are not worth compressing.
const COMPRESSED_FROM: usize = 128 << 10;
/// The headers that identify the request's FlowSchema and priority level. They hold UIDs, because names would reveal
/// too much.
const FLOW_SCHEMA: &str = "X-Kubernetes-PF-FlowSchema-UID";
const PRIORITY_LEVEL: &str = "X-Kubernetes-PF-PriorityLevel-UID";
/// The header that gives an object's readers its trace, as a `traceparent`.
const INTENT: &str = "trireme-intent";

/// Writes the pipeline's result as an HTTP response.
pub(super) fn respond(served: Served, request: &Request, style: Style, gzip: bool) -> HttpResponse {
    let Served { context, outcome } = served;
    match outcome {
        Ok(ApiResponse::Object(reply)) => {
            if let Err(rejection) = accept::check_shape(&style.form.shape, reply.kind.as_deref(), false) {
                return rejected(&context, request, &rejection, &style);
            }
            let body = encode::object(&reply, &style);
            let mut response = start(&context, reply.code);
            if let Some(intent) = reply.object.intent() {
                response.insert_header((INTENT, intent.to_string()));
            }
            bytes(response, style.form.format.media_type(), body, gzip)
        }
        Ok(ApiResponse::List(reply)) => {
            if let Err(rejection) = accept::check_shape(&style.form.shape, Some(&reply.kind), true) {
                return rejected(&context, request, &rejection, &style);
            }
            let (response, media_type) = (start(&context, 200), style.form.format.media_type());
            if style.form == Form::default() {
                let pieces = ListChunks::of(*reply);
                return send(response, media_type, pieces.length(), pieces, gzip);
            }
            bytes(response, media_type, encode::list(&reply, &style), gzip)
        }
        Ok(ApiResponse::Status(reply)) => status(&context, &reply, &style.form),
        Ok(ApiResponse::Watch(watcher)) => stream::respond(start(&context, 200), *watcher, style, context),
        Ok(ApiResponse::Raw(reply)) => raw(&context, reply, gzip),
        Err(rejection) => rejected(&context, request, &rejection, &style),
    }
}

/// Responds to a WebSocket request. Streamed responses are sent over the socket.
pub(super) fn over_websocket(
    served: Served,
    request: &Request,
    style: Style,
    socket: websocket::Negotiated,
    payload: Payload,
) -> HttpResponse {
    let Served { context, outcome } = served;
    match outcome {
        Ok(ApiResponse::Watch(watcher)) => socket.send(payload, stream::messages(*watcher, style, context)),
        Ok(ApiResponse::Raw(RawResponse { code: 200, body: Body::Stream(log), .. })) => {
            let pieces = tokio_stream::StreamExt::map_while(log, Result::ok);
            // Kubernetes first sends an empty message to signal that the stream is established.
            socket.send(payload, futures::stream::iter([Bytes::new()]).chain(pieces))
        }
        outcome => respond(Served { context, outcome }, request, style, false),
    }
}

/// Writes an error response.
pub(super) fn rejected(context: &Context, request: &Request, rejection: &Status, style: &Style) -> HttpResponse {
    let outside = !request.info.path.starts_with("/api");
    if rejection.code == 404 && outside && !request.info.is_resource {
        return start(context, 404).content_type("text/plain; charset=utf-8").body("404 page not found\n");
    }
    if rejection.code == 429 && rejection.message == TOO_MANY {
        let mut response = start(context, 429);
        retry_after(&mut response, rejection);
        response.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        return response.content_type("text/plain; charset=utf-8").body(format!("{TOO_MANY}\n"));
    }
    status(context, rejection, &style.rejection)
}

fn retry_after(response: &mut HttpResponseBuilder, status: &Status) {
    let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    if seconds > 0 {
        response.insert_header((header::RETRY_AFTER, seconds.to_string()));
    }
}

fn status(context: &Context, status: &Status, form: &Form) -> HttpResponse {
    let code = if status.code == 0 { 200 } else { status.code };
    let mut response = start(context, code);
    retry_after(&mut response, status);
    let value = serde_json::to_value(status).unwrap_or_default();
    response.content_type(form.format.media_type()).body(encode::value(&value, form))
}

fn raw(context: &Context, reply: RawResponse, gzip: bool) -> HttpResponse {
    let gzip =
        gzip && !reply.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(header::CONTENT_ENCODING.as_str()));
    let mut response = start(context, reply.code);
    for (name, value) in reply.headers {
        response.insert_header((name, value));
    }
    match reply.body {
        Body::Full(body) if body.is_empty() && reply.content_type.is_empty() => response.finish(),
        Body::Full(body) => bytes(response, &reply.content_type, body, gzip),
        Body::Stream(stream) => response.content_type(reply.content_type).streaming(stream),
    }
}

/// Starts a response with the common headers.
pub(super) fn start(context: &Context, code: u16) -> HttpResponseBuilder {
    let mut response = HttpResponse::build(StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR));
    response.insert_header(("Audit-Id", context.audit_id.clone()));
    response.insert_header((header::CACHE_CONTROL, "no-cache, private"));
    if let Some(flow) = &context.flow {
        response.insert_header((FLOW_SCHEMA, flow.schema.as_str()));
        response.insert_header((PRIORITY_LEVEL, flow.level.as_str()));
    }
    if let Some(trace) = context.trace.own() {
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

fn bytes(response: HttpResponseBuilder, content_type: &str, body: impl Into<Bytes>, gzip: bool) -> HttpResponse {
    let body: Bytes = body.into();
    send(response, content_type, body.len(), std::iter::once(body), gzip)
}

/// Responds with chunks of a known total length.
fn send(
    mut response: HttpResponseBuilder,
    content_type: &str,
    length: usize,
    mut pieces: impl Iterator<Item = Bytes> + 'static,
    gzip: bool,
) -> HttpResponse {
    response.content_type(content_type);
    if gzip && length >= COMPRESSED_FROM {
        response.insert_header((header::CONTENT_ENCODING, "gzip"));
        response.append_header((header::VARY, "Accept-Encoding"));
        return response.streaming(compressed(pieces));
    }
    let first = pieces.next().unwrap_or_default();
    if first.len() == length {
        return response.body(first);
    }
    let all = std::iter::once(first).chain(pieces).map(Ok::<_, Infallible>);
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
