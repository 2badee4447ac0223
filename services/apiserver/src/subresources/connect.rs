//! `pods/exec`, `pods/attach` and `pods/portforward`: relays WebSocket or SPDY between the client and the kubelet.
//!
//! The upgrade request and its response are forwarded, and the stream is not inspected. A kubelet rejects a protocol
//! that it lacks, such as the newest WebSocket one before Kubernetes 1.36, and the client falls back to SPDY.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use futures::future::LocalBoxFuture;
use serde_json::Value;
use trireme_https::{Upgrade, relay};
use trireme_machinery::status::Status;
use trireme_machinery::tree;

use super::Subresources;
use super::logs::resolve_container;
use crate::auth::Attributes;
use crate::auth::websocket::strip_token;
use crate::outbound::dial::empty_body;
use crate::rest::Proxy;
use crate::types::{Context, Request, RequestInfo};

/// The names of a container's streams in this API and in the kubelet's.
const STREAMS: [(&str, &str); 4] = [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];

impl Proxy for Subresources {
    fn handles(&self, request: &Request) -> bool {
        let info = &request.info;
        let is_stream = matches!(info.subresource.as_str(), "exec" | "attach" | "portforward");
        let is_stream = info.resource == "pods" && is_stream && matches!(info.verb.as_str(), "get" | "create");
        let is_proxy = info.subresource == "proxy" && matches!(info.resource.as_str(), "nodes" | "pods" | "services");
        // A namespaced permission must not give access to a node.
        let in_scope = info.namespace.is_empty() == (info.resource == "nodes");
        let is_builtin = info.group.is_empty() && info.version == "v1" && in_scope && (is_stream || is_proxy);
        is_builtin || self.inner.aggregation.server_for(&info.path).is_some()
    }

    fn forward(
        &self,
        context: Arc<Context>,
        http: HttpRequest,
        payload: Payload,
    ) -> LocalBoxFuture<'static, HttpResponse> {
        let this = self.clone();
        Box::pin(async move {
            if let Some(server) = this.inner.aggregation.server_for(&context.info.path) {
                return this.proxy_aggregated(&server, &context, &http, payload).await;
            }
            if context.info.subresource == "proxy" {
                return this.proxy(&context, &http, payload).await;
            }
            match this.open_stream(&context, &http, payload).await {
                Ok(response) => response,
                Err(status) => error_response(&status),
            }
        })
    }
}

impl Subresources {
    /// Opens the requested stream. Returns an error if it fails before the stream is established.
    async fn open_stream(
        &self,
        context: &Context,
        http_request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Status> {
        let info = &context.info;
        // A WebSocket request is a GET, but its effect is not a read.
        let create = Attributes { verb: "create", ..Attributes::from_request(info) };
        self.inner.authorizer.require(context, &create).await?;
        let options = self.admit_stream(context, &request_with_query(context, http_request)).await?;
        let pod = self.inner.objects.get(&self.inner.pods, &info.namespace, &info.name).await?.value();
        let (node, path) = stream_target(info, &pod, &options)?;
        if self.is_simulated(&pod) {
            return match info.subresource.as_str() {
                "exec" => self.simulate_exec(&pod, &options, http_request, payload),
                other => {
                    Err(Status::bad_request(format!("no container runs on a simulated node, so {other} does not work")))
                }
            };
        }
        let upgrade =
            Upgrade::requested(http_request).ok_or_else(|| Status::bad_request("Upgrade request required"))?;
        let location = self.inner.kubelets.locate(&node).await?;
        let mut headers = upgrade.headers_of(http_request);
        strip_token(&mut headers);
        let response =
            self.inner.kubelets.send(&location, upgrade.method(), &path, headers, empty_body(), true).await?;
        relay(response, payload, self.inner.kubelets.bandwidth_limit)
            .await
            .map_err(|reason| Status::internal(reason.to_string()))
    }
}

/// Returns the node for a stream with these options, and the path on its kubelet.
fn stream_target(info: &RequestInfo, pod: &Value, options: &Value) -> Result<(String, String), Status> {
    let (namespace, name) = (&info.namespace, &info.name);
    let ports: Vec<String> = tree::list(options, &["ports"]).iter().map(Value::to_string).collect();
    let commands = tree::texts(options, &["command"]);
    let mut query: Vec<(&str, &str)> = Vec::new();
    let path = if info.subresource == "portforward" {
        query.extend(ports.iter().map(|port| ("port", port.as_str())));
        format!("/portForward/{namespace}/{name}")
    } else {
        let container = resolve_container(pod, tree::text(options, &["container"]), name)?;
        for (name, kubelet_name) in STREAMS {
            if options[name] == true {
                query.push((kubelet_name, "1"));
            }
        }
        query.extend(commands.iter().map(|command| ("command", command.as_str())));
        format!("/{}/{namespace}/{name}/{container}", info.subresource)
    };
    let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    if node.is_empty() {
        return Err(Status::bad_request(format!("pod {name} does not have a host assigned")));
    }
    validate_query(&info.subresource, &query)?;
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    Ok((node.to_owned(), format!("{path}?{query}")))
}

/// Builds a pipeline request with this request's attributes and query.
pub(super) fn request_with_query(context: &Context, http_request: &HttpRequest) -> Request {
    let query = url::form_urlencoded::parse(http_request.query_string().as_bytes()).into_owned().collect();
    Request { info: context.info.clone(), query, ..Request::default() }
}

/// Rejects what a kubelet would reject: a request with no streams or no command. A terminal has no separate stderr.
fn validate_query(subresource: &str, query: &[(&str, &str)]) -> Result<(), Status> {
    let has = |name: &str| query.iter().any(|(key, _)| *key == name);
    if subresource == "portforward" {
        return Ok(());
    }
    if !has("input") && !has("output") && (has("tty") || !has("error")) {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    if subresource == "exec" && !has("command") {
        return Err(Status::bad_request("you must specify at least one command for the container"));
    }
    Ok(())
}

/// The error response for a stream that was never established.
pub(super) fn error_response(status: &Status) -> HttpResponse {
    let code = StatusCode::from_u16(status.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    HttpResponse::build(code).json(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_at_least_one_stream() {
        let error_message = |query: &[(&str, &str)]| validate_query("exec", query).unwrap_err().message;
        let no_streams = "you must specify at least 1 of stdin, stdout, stderr";
        assert_eq!(error_message(&[("command", "a")]), no_streams);
        assert_eq!(error_message(&[("error", "1"), ("tty", "1"), ("command", "a")]), no_streams);
        assert!(validate_query("exec", &[("error", "1"), ("command", "a")]).is_ok());
        assert!(error_message(&[("output", "1")]).contains("at least one command"));
        assert!(validate_query("attach", &[("input", "1")]).is_ok());
        assert!(validate_query("portforward", &[]).is_ok());
    }
}
