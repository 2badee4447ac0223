//! A client for Jaeger's stable HTTP API, `/api/v3`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use trireme_service::connect;

use super::{DEFAULT_JAEGER_URL, Span, otlp};
use crate::access::{Resource, escape};

const TIMEOUT: Duration = Duration::from_secs(10);
/// How far back a search goes.
const LOOKBACK: SignedDuration = SignedDuration::from_hours(48);
/// How far the cluster's clock may be ahead of this machine's.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(1);
/// Traces fetched per operation in a search.
const SEARCH_DEPTH: u32 = 100;

/// Gets an `http://` URL. Proxy variables do not apply.
async fn get(url: Uri) -> anyhow::Result<Response<Bytes>> {
    let authority = url.authority().context("the URL has no host")?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(80))).await.context("failed to connect")?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()));
    let request = request.header(header::HOST, authority.as_str()).body(connect::full_body(Bytes::new()))?;
    let (head, body) = connect::send(Box::new(stream), request).await?.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}

/// A reachable Jaeger query service.
pub struct Jaeger {
    url: String,
}

impl Jaeger {
    /// Connects to `url`, or to the local Jaeger if there is one.
    pub async fn connect(url: Option<&str>) -> anyhow::Result<Option<Self>> {
        let jaeger = Self { url: url.unwrap_or(DEFAULT_JAEGER_URL).trim_end_matches('/').to_owned() };
        let is_supported = jaeger.url.starts_with("http://") && !jaeger.url.contains('@');
        ensure!(is_supported, "--jaeger (TRIREME_JAEGER) must be an http:// URL without credentials");
        match (jaeger.get("services").await, url) {
            (Ok(Value::Object(_)), _) => Ok(Some(jaeger)),
            (_, None) => Ok(None),
            (Ok(_), Some(url)) => bail!("{url} does not serve Jaeger's /api/v3"),
            (Err(error), Some(_)) => Err(error),
        }
    }

    /// The page of a trace, for a browser that reaches Jaeger at the same address.
    #[must_use]
    pub fn page(&self, id: &str) -> String {
        format!("{}/trace/{}", self.url, escape(id))
    }

    /// The spans of a trace; empty if Jaeger does not have it.
    pub async fn trace(&self, id: &str) -> anyhow::Result<Vec<Span>> {
        let response = self.get(&format!("traces/{}", escape(id))).await?;
        Ok(otlp::spans(&response["result"]).map(|(span, _)| span).collect())
    }

    /// The ID of the latest trace that wrote the object.
    ///
    /// Jaeger 2.13 ignores attributes in a v3 search, so this searches by operation and filters the results.
    pub async fn latest_trace_id(&self, resource: &Resource, namespace: &str, name: &str) -> anyhow::Result<String> {
        let group_resource = resource.name();
        let mut attributes = BTreeMap::from([("k8s.resource", group_resource.as_str()), ("k8s.object.name", name)]);
        attributes.extend(resource.namespaced.then_some(("k8s.namespace.name", namespace)));
        let response = self.get("operations?service=apiserver").await?;
        let operations =
            response["operations"].as_array().into_iter().flatten().filter_map(|operation| operation["name"].as_str());
        let mut latest = None;
        for operation in operations.filter(|name| is_write(name, &resource.plural)).collect::<BTreeSet<_>>() {
            let found = self.get(&search_path(operation, &attributes)).await?;
            for (span, raw) in otlp::spans(&found["result"]).filter(|(span, _)| span.name == operation) {
                if attributes.iter().all(|(key, value)| otlp::attribute(raw, key) == Some(value)) {
                    latest = latest.max(raw["traceId"].as_str().map(|id| (span.start, id.to_owned())));
                }
            }
        }
        latest.map(|(_, id)| id).with_context(|| format!("Jaeger has no recent trace of {} {name}", resource.kind))
    }

    /// Returns null for 404, which is also how Jaeger reports an empty result.
    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let exchange = async {
            let response = get(format!("{}/api/v3/{path}", self.url).parse()?).await?;
            let (status, body) = (response.status(), response.into_body());
            match status {
                StatusCode::OK => serde_json::from_slice(&body).context("the response is not JSON"),
                StatusCode::NOT_FOUND => Ok(Value::Null),
                _ => bail!("{status}: {}", String::from_utf8_lossy(&body).trim()),
            }
        };
        let result = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| bail!("request timed out"));
        result.with_context(|| format!("Jaeger at {}", self.url))
    }
}

/// Whether an API server operation changes more than the status of this resource.
fn is_write(operation: &str, plural: &str) -> bool {
    let Some(("POST" | "PUT" | "PATCH", route)) = operation.split_once(' ') else { return false };
    let (collection, subresource) = route.split_once("/{name}").unwrap_or((route, ""));
    collection.rsplit('/').next() == Some(plural) && subresource != "/status"
}

/// Sends each parameter under its current name and under the one that Jaeger 2.13 knows.
fn search_path(operation: &str, attributes: &BTreeMap<&str, &str>) -> String {
    let now = Timestamp::now();
    let parameters = [
        ("serviceName", "service_name", "apiserver".to_owned()),
        ("operationName", "operation_name", escape(operation)),
        ("startTimeMin", "start_time_min", (now - LOOKBACK).to_string()),
        ("startTimeMax", "start_time_max", (now + CLOCK_SKEW).to_string()),
        ("searchDepth", "num_traces", SEARCH_DEPTH.to_string()),
    ];
    let query = parameters.map(|(current, old, value)| format!("query.{current}={value}&query.{old}={value}"));
    format!("traces?{}&query.attributes={}", query.join("&"), escape(&json!(attributes).to_string()))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use super::*;

    /// Serves only `/api/v3` and, like Jaeger 2.13, ignores attributes in a search.
    fn mock_jaeger() -> String {
        const OPERATION: &str = "PUT /api/v1/nodes/{name}";
        let write_span = |trace: &str, name: &str, start: &str| {
            let attributes = [("k8s.resource", "nodes"), ("k8s.object.name", name)];
            let attributes = attributes.map(|(key, value)| json!({"key": key, "value": {"stringValue": value}}));
            json!({"traceId": trace, "name": OPERATION, "startTimeUnixNano": start, "attributes": attributes})
        };
        let spans = [write_span("new", "a", "2000"), write_span("old", "a", "1000"), write_span("other", "b", "3000")];
        let traces = json!({"result": {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}});
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut client in listener.incoming().map_while(Result::ok) {
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let (status, body) = match head.split([' ', '?']).nth(1).unwrap() {
                    "/api/v3/services" => ("200 OK", json!({})),
                    "/api/v3/operations" => ("200 OK", json!({"operations": [{"name": OPERATION}]})),
                    "/api/v3/traces" | "/api/v3/traces/new" => ("200 OK", traces.clone()),
                    _ => ("404 Not Found", json!({})),
                };
                write!(client, "HTTP/1.0 {status}\r\n\r\n{body}").unwrap();
            }
        });
        url
    }

    #[tokio::test]
    async fn the_latest_write_is_found_through_the_v3_api() {
        let url = mock_jaeger();
        let jaeger = Jaeger::connect(Some(&url)).await.unwrap().unwrap();
        let mut nodes = Resource::default();
        nodes.plural = "nodes".into();
        assert_eq!(jaeger.latest_trace_id(&nodes, "default", "a").await.unwrap(), "new");
        assert_eq!(jaeger.trace("new").await.unwrap().len(), 3);
        assert_eq!(jaeger.trace("unknown").await.unwrap(), []);
        assert!(Jaeger::connect(Some(&format!("{url}/wrong"))).await.is_err());
    }

    #[test]
    fn only_writes_to_the_resource_are_searched() {
        let operation = |verb: &str, rest: &str| format!("{verb} /api/v1/namespaces/{{namespace}}/pods{rest}");
        assert!(is_write(&operation("POST", ""), "pods") && is_write(&operation("PATCH", "/{name}"), "pods"));
        assert!(!is_write(&operation("GET", ""), "pods") && !is_write(&operation("PUT", "/{name}/status"), "pods"));
        assert!(!is_write(&operation("POST", ""), "namespaces"));
    }
}
