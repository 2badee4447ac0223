//! `pods/exec`, `pods/attach` and `pods/portforward`: relays WebSocket or SPDY between the client and the kubelet.
//!
//! The upgrade request and its response are forwarded, and the stream is not inspected. A kubelet rejects a protocol that
//! it lacks, such as the newest WebSocket one before Kubernetes 1.36, and the client falls back to SPDY.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use futures::future::LocalBoxFuture;
use serde_json::Value;
use trireme_https::{Upgrade, follow};
use trireme_machinery::status::Status;
use trireme_machinery::tree;

use super::Subresources;
use super::logs::container;
use crate::auth::Attributes;
use crate::auth::websocket::forget_token;
use crate::contract::{Context, Request, RequestInfo};
use crate::outbound::dial::empty;
use crate::rest::Connect;

/// The names of a container's streams in this API and in the kubelet's.
const STREAMS: [(&str, &str); 4] = [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];

impl Connect for Subresources {
    fn wants(&self, request: &Request) -> bool {
        let info = &request.info;
        let stream = matches!(info.subresource.as_str(), "exec" | "attach" | "portforward");
        let stream = info.resource == "pods" && stream && matches!(info.verb.as_str(), "get" | "create");
        let proxy = info.subresource == "proxy" && matches!(info.resource.as_str(), "nodes" | "pods" | "services");
        // A namespaced permission must not give access to a node.
        let in_scope = info.namespace.is_empty() == (info.resource == "nodes");
        let own = info.group.is_empty() && info.version == "v1" && in_scope && (stream || proxy);
        own || self.inner.aggregation.server_for(&info.path).is_some()
    }

    fn connect(
        &self,
        context: Arc<Context>,
        http: HttpRequest,
        payload: Payload,
    ) -> LocalBoxFuture<'static, HttpResponse> {
        let this = self.clone();
        Box::pin(async move {
            if let Some(server) = this.inner.aggregation.server_for(&context.info.path) {
                return this.aggregated(&server, &context, &http, payload).await;
            }
            if context.info.subresource == "proxy" {
                return this.proxy(&context, &http, payload).await;
            }
            match this.open(&context, &http, payload).await {
                Ok(response) => response,
                Err(status) => rejected(&status),
            }
        })
    }
}

impl Subresources {
    /// Opens the requested stream. Returns an error if it fails before the stream is established.
    async fn open(
        &self,
        context: &Context,
        http_request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Status> {
        let info = &context.info;
        // A WebSocket request is a GET, but its effect is not a read.
        let create = Attributes { verb: "create", ..Attributes::of(info) };
        self.inner.authorizer.require(context, &create).await?;
        let options = self.admit_stream(context, &with_query(context, http_request)).await?;
        let (node, path) = self.target(info, &options).await?;
        let upgrade = Upgrade::asked(http_request).ok_or_else(|| Status::bad_request("Upgrade request required"))?;
        let location = self.inner.kubelets.locate(&node).await?;
        let mut headers = upgrade.headers_of(http_request);
        forget_token(&mut headers);
        let response = self.inner.kubelets.send(&location, upgrade.method(), &path, headers, empty(), true).await?;
        follow(response, payload, self.inner.kubelets.pace).await.map_err(|reason| Status::internal(reason.to_string()))
    }

    /// Returns the node for a stream with these options, and the path on its kubelet.
    async fn target(&self, info: &RequestInfo, options: &Value) -> Result<(String, String), Status> {
        let (namespace, name) = (&info.namespace, &info.name);
        let pod = self.inner.objects.get(&self.inner.pods, namespace, name).await?.value();
        let ports: Vec<String> = tree::list(options, &["ports"]).iter().map(Value::to_string).collect();
        let commands = tree::texts(options, &["command"]);
        let mut query: Vec<(&str, &str)> = Vec::new();
        let path = if info.subresource == "portforward" {
            query.extend(ports.iter().map(|port| ("port", port.as_str())));
            format!("/portForward/{namespace}/{name}")
        } else {
            let container = container(&pod, tree::text(options, &["container"]), name)?;
            for (name, input) in STREAMS {
                if options[name] == true {
                    query.push((input, "1"));
                }
            }
            query.extend(commands.iter().map(|command| ("command", command.as_str())));
            format!("/{}/{namespace}/{name}/{container}", info.subresource)
        };
        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        if node.is_empty() {
            return Err(Status::bad_request(format!("pod {name} does not have a host assigned")));
        }
        check(&info.subresource, &query)?;
        let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
        Ok((node.to_owned(), format!("{path}?{query}")))
    }
}

/// Builds a pipeline request with this request's attributes and query.
pub(super) fn with_query(context: &Context, http_request: &HttpRequest) -> Request {
    let query = url::form_urlencoded::parse(http_request.query_string().as_bytes()).into_owned().collect();
    Request { info: context.info.clone(), query, ..Request::default() }
}

/// Rejects what a kubelet would reject: a request with no streams or no command. A terminal has no separate stderr.
fn check(subresource: &str, query: &[(&str, &str)]) -> Result<(), Status> {
    let given = |name: &str| query.iter().any(|(key, _)| *key == name);
    if subresource == "portforward" {
        return Ok(());
    }
    if !given("input") && !given("output") && (given("tty") || !given("error")) {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    if subresource == "exec" && !given("command") {
        return Err(Status::bad_request("you must specify at least one command for the container"));
    }
    Ok(())
}

/// The error response for a stream that was never established.
pub(super) fn rejected(status: &Status) -> HttpResponse {
    let code = StatusCode::from_u16(status.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    HttpResponse::build(code).json(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_at_least_one_stream() {
        let reported = |query: &[(&str, &str)]| check("exec", query).unwrap_err().message;
        let nothing = "you must specify at least 1 of stdin, stdout, stderr";
        assert_eq!(reported(&[("command", "a")]), nothing);
        assert_eq!(reported(&[("error", "1"), ("tty", "1"), ("command", "a")]), nothing);
        assert!(check("exec", &[("error", "1"), ("command", "a")]).is_ok());
        assert!(reported(&[("output", "1")]).contains("at least one command"));
        assert!(check("attach", &[("input", "1")]).is_ok());
        assert!(check("portforward", &[]).is_ok());
    }
}
