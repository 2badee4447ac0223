//! A local webhook for tests, and its kubeconfig.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::auth::test_server::Site;

/// A running webhook that serves plain HTTP.
pub(crate) struct Loopback {
    dir: TempDir,
    site: Site,
}

// === impl Loopback ===

impl Loopback {
    /// Starts a webhook. `answer` maps each request document to a status code and a response document.
    pub(crate) async fn start(answer: impl Fn(&Value) -> (u16, Value) + Send + Sync + 'static) -> Self {
        let site = Site::plain(move |_, asked| {
            let (code, said) = answer(&read(&asked.body));
            (code, said.to_string())
        })
        .await;
        let user = |name: &str, token: &str| json!({"name": name, "user": {"token": token}});
        let file = json!({
            "clusters": [{"name": "it", "cluster": {"server": format!("{}/judge", site.origin)}}],
            "users": [user("*", "another's"), user("us", "ours")],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "us"}}],
            "current-context": "it",
        });
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("kubeconfig"), file.to_string()).unwrap();
        Self { dir, site }
    }

    /// The kubeconfig that points to it.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// The documents posted to it, in order.
    pub(crate) fn heard(&self) -> Vec<Value> {
        self.site.asked().iter().map(|asked| read(&asked.body)).collect()
    }

    /// The credentials that each caller presented, in order.
    pub(crate) fn callers(&self) -> Vec<String> {
        self.site.asked().into_iter().map(|asked| asked.authorization).collect()
    }
}

fn read(body: &str) -> Value {
    serde_json::from_str(body).unwrap()
}
