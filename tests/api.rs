//! Reads objects over one connection. A wait that started kubectl for each read would spend most of its CPU time on that.

use std::path::Path;

use anyhow::Context as _;
use serde_json::Value;
use tokio::runtime::Runtime;
use trireme_client::{Client, Config};
use trireme_testkit::poll::TIMEOUT;

/// A blocking client of the REST API.
pub struct Api {
    client: Client,
    runtime: Runtime,
}

impl Api {
    /// Creates a client that connects on its first request, and again after a failure.
    ///
    /// # Errors
    /// The kubeconfig is invalid.
    pub fn new(kubeconfig: &Path) -> anyhow::Result<Self> {
        // Installing it a second time fails harmlessly.
        let _already_installed = trireme_service::tls::ring_provider().install_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let config = Config::from_kubeconfig(kubeconfig, None)?;
        let client = runtime.block_on(async { Client::new(config) })?;
        Ok(Self { client, runtime })
    }

    /// The object at a path such as `/api/v1/nodes/node-1`.
    ///
    /// # Errors
    /// The request failed, or there is no such object.
    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        let response = self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, self.client.get_json(path)).await });
        response.context("no response").and_then(|body| Ok(body?)).with_context(|| format!("GET {path}"))
    }

    /// The items of the list at a path.
    ///
    /// # Errors
    /// The request failed, or the response is not a list.
    pub fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        serde_json::from_value(self.get(path)?["items"].take()).with_context(|| format!("{path} is not a list"))
    }
}
