//! A local webhook for tests, and its kubeconfig.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::auth::test_server::TestServer;

/// A running webhook that serves plain HTTP.
pub(crate) struct Loopback {
    dir: TempDir,
    site: TestServer,
}

// === impl Loopback ===

impl Loopback {
    /// Starts a webhook. `respond` maps each request document to a status code and a response document.
    pub(crate) async fn start(respond: impl Fn(&Value) -> (u16, Value) + Send + Sync + 'static) -> Self {
        let server = TestServer::plain(move |_, requests| {
            let (code, response) = respond(&read(&requests.body));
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
        Self { dir, site: server }
    }

    /// The kubeconfig that points to it.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// The documents posted to it, in order.
    pub(crate) fn received(&self) -> Vec<Value> {
        self.site.requests().iter().map(|requests| read(&requests.body)).collect()
    }

    /// The credentials that each caller presented, in order.
    pub(crate) fn callers(&self) -> Vec<String> {
        self.site.requests().into_iter().map(|requests| requests.authorization).collect()
    }
}

fn read(body: &str) -> Value {
    serde_json::from_str(body).unwrap()
}
