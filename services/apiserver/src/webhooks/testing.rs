//! A local webhook for tests, and its kubeconfig.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::auth::test_server::TestServer;

/// A running webhook that serves plain HTTP.
pub(crate) struct TestWebhook {
    dir: TempDir,
    server: TestServer,
}

// === impl TestWebhook ===

impl TestWebhook {
    /// Starts a webhook. `respond` maps each request document to a status code and a response document.
    pub(crate) async fn start(respond: impl Fn(&Value) -> (u16, Value) + Send + Sync + 'static) -> Self {
        let server = TestServer::start_plaintext(move |_, request| {
            let (code, response) = respond(&parse_json(&request.body));
            (code, response.to_string())
        })
        .await;
        let user = |name: &str, token: &str| json!({"name": name, "user": {"token": token}});
        let file = json!({
            "clusters": [{"name": "it", "cluster": {"server": format!("{}/judge", server.origin)}}],
            "users": [user("*", "another's"), user("us", "ours")],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "us"}}],
            "current-context": "it",
        });
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("kubeconfig"), file.to_string()).unwrap();
        Self { dir, server }
    }

    /// The kubeconfig that points to it.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// The documents posted to it, in order.
    pub(crate) fn received(&self) -> Vec<Value> {
        self.server.requests().iter().map(|request| parse_json(&request.body)).collect()
    }

    /// The `Authorization` header of each request, in order.
    pub(crate) fn authorizations(&self) -> Vec<String> {
        self.server.requests().into_iter().map(|request| request.authorization).collect()
    }
}

fn parse_json(body: &str) -> Value {
    serde_json::from_str(body).unwrap()
}
