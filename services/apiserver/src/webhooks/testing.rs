//! A local webhook for tests, and its kubeconfig.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::auth::test_server::Site;

/// A running webhook. It speaks HTTP without TLS.
pub(crate) struct Loopback {
    dir: TempDir,
    site: Site,
}

// === impl Loopback ===

impl Loopback {
    /// Starts one that says this to a document: a code and another document.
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

    /// The file that names it.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// What was posted to it, in order.
    pub(crate) fn heard(&self) -> Vec<Value> {
        self.site.asked().iter().map(|asked| read(&asked.body)).collect()
    }

    /// What each caller showed, in order.
    pub(crate) fn callers(&self) -> Vec<String> {
        self.site.asked().into_iter().map(|asked| asked.authorization).collect()
    }
}

fn read(body: &str) -> Value {
    serde_json::from_str(body).unwrap()
}
