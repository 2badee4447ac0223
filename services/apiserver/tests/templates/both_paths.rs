//! An API server that compares its fast path with its ordinary path, and a client that makes their results comparable.
//!
//! The server compares the steps before and after admission. The tests also compare whole requests, from outside.

use std::sync::LazyLock;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::SendRequest;
use regex::Regex;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tonic::transport::Channel;
use trireme_machinery::meta;
use trireme_proto::etcdserverpb::RangeRequest;
use trireme_proto::etcdserverpb::kv_client::KvClient;

use crate::harness::Cluster;

/// The names that end in five random characters: those of token volumes, and those of the tests' Pods.
static RANDOM_NAME: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b(kube-api-access|web\d*)-[a-z0-9]{5}").unwrap());

/// An API server with `--fast-path-report`. Its connections are reused, since the tests send thousands of requests.
pub(super) struct Server {
    cluster: Cluster,
    report: NamedTempFile,
    api: SendRequest<Full<Bytes>>,
    store: KvClient<Channel>,
}

/// A request to create a Pod.
#[derive(Clone)]
pub(super) struct Create {
    pub(super) namespace: String,
    pub(super) query: String,
    pub(super) user_agent: String,
    pub(super) content_type: &'static str,
    pub(super) body: Vec<u8>,
}

/// The result of a [`Create`], without its namespace, its timestamps and its random strings.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    status: u16,
    warnings: Vec<String>,
    /// The stored bytes, or the response if nothing was stored.
    text: String,
}

impl Create {
    pub(super) fn json(namespace: &str, pod: &Value) -> Self {
        Self {
            namespace: namespace.to_owned(),
            query: String::new(),
            user_agent: "test".to_owned(),
            content_type: "application/json",
            body: pod.to_string().into_bytes(),
        }
    }
}

impl Server {
    pub(super) async fn start() -> Self {
        let report = NamedTempFile::new().unwrap();
        let cluster = Cluster::start_with(&[&format!("--fast-path-report={}", report.path().display())]).await;
        let api = cluster.connect_http2().await;
        let store = cluster.store_client().await;
        Self { cluster, report, api, store }
    }

    /// Creates a namespace with a default ServiceAccount.
    pub(super) async fn namespace(&self, name: &str) {
        self.cluster.namespace(name).await;
        self.add(&format!("/api/v1/namespaces/{name}/serviceaccounts"), &json!({"metadata": {"name": "default"}}))
            .await;
    }

    /// Creates an object that Pods depend on, and waits until admission sees it.
    pub(super) async fn add(&self, path: &str, object: &Value) {
        let created = self.cluster.post(path, object).await;
        assert_eq!(created.status, 201, "{}", created.text);

        // A consistent list waits for the watch cache.
        assert_eq!(self.cluster.get(path).await.status, 200);
    }

    pub(super) async fn create(&self, create: &Create) -> Outcome {
        let Create { namespace, query, .. } = create;
        let request = http::Request::post(format!("https://localhost/api/v1/namespaces/{namespace}/pods?{query}"))
            .header("authorization", format!("Bearer {}", self.cluster.token))
            .header("accept", "application/json")
            .header("content-type", create.content_type)
            .header("user-agent", &create.user_agent)
            .body(Full::new(Bytes::from(create.body.clone())));
        let (head, body) = self.api.clone().send_request(request.unwrap()).await.unwrap().into_parts();

        let mut bytes = body.collect().await.unwrap().to_bytes();
        let response: Value = serde_json::from_slice(&bytes).unwrap();
        if head.status == 201 && !query.contains("dryRun") {
            let key = format!("/registry/pods/{namespace}/{}", meta::name(&response));
            let range = self.store.clone().range(RangeRequest { key: key.into(), ..Default::default() }).await;
            bytes = range.unwrap().into_inner().kvs.remove(0).value;
        }

        let mask = |bytes: &[u8]| mask(str::from_utf8(bytes).unwrap(), namespace, &response);
        let warnings = head.headers.get_all("warning").iter().map(|warning| mask(warning.as_bytes())).collect();
        Outcome { status: head.status.as_u16(), warnings, text: mask(&bytes) }
    }

    /// The shortcut that each compared Pod has taken, in order. Fails if the server has found a difference.
    pub(super) fn shortcuts(&self) -> Vec<String> {
        let mut shortcuts = Vec::new();
        for line in std::fs::read_to_string(self.report.path()).unwrap().lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            assert!(line["difference"].is_null(), "{line}");
            shortcuts.push(line["shortcut"].as_str().unwrap().to_owned());
        }
        shortcuts
    }

    /// Fails unless each shortcut was taken at least so many times.
    #[allow(clippy::print_stdout, reason = "`--nocapture` shows how much was compared")]
    pub(super) fn assert_taken(&self, minimums: &[(&str, usize)]) {
        let shortcuts = self.shortcuts();
        for (shortcut, minimum) in minimums {
            let count = shortcuts.iter().filter(|taken| taken == shortcut).count();
            assert!(count >= *minimum, "{shortcut}: {count} of {} Pods, expected {minimum}", shortcuts.len());
            println!("{shortcut}: {count} of {} Pods", shortcuts.len());
        }
    }
}

/// Replaces the strings in which two equal Pods differ.
fn mask(text: &str, namespace: &str, response: &Value) -> String {
    let mut text =
        text.replace(&format!("\"{namespace}\""), "NAMESPACE").replace(&format!(" {namespace}/"), " NAMESPACE/");
    for field in ["uid", "creationTimestamp"] {
        if let Some(value) = response["metadata"][field].as_str() {
            text = text.replace(value, field);
        }
    }
    RANDOM_NAME.replace_all(&text, "$1-RANDOM").into_owned()
}
