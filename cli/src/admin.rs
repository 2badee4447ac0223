//! A minimal client for the cluster's API server, authenticated as the administrator.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{Request, header};
use serde_json::Value;
use trireme_pki::CaName;

use crate::{request, state::StateDir};

/// Longer than an admission webhook may take.
const TIMEOUT: Duration = Duration::from_secs(35);

/// The client.
pub(crate) struct AdminClient {
    port: u16,
    ca: PathBuf,
    token: String,
}

impl AdminClient {
    /// Reads the port and the credentials from the state directory. Writes nothing, so it works on a full disk.
    pub(crate) fn open(state: &StateDir) -> anyhow::Result<Self> {
        let port = *state.ports()?.get("apiserver").context("ports.json lacks the API server's port")?;
        let file = state.pki_dir().join("tokens.csv");
        let tokens = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let token = tokens.split(',').next().unwrap_or_default().to_owned();
        Ok(Self { port, ca: state.pki_dir().join(format!("{}.crt", CaName::Cluster.file())), token })
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send(Request::get(path), Bytes::new()).await
    }

    /// The aggregated discovery document of all named groups.
    pub(crate) async fn discovery(&self) -> anyhow::Result<Value> {
        let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        self.send(Request::get("/apis").header(header::ACCEPT, accept), Bytes::new()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> anyhow::Result<()> {
        self.send(Request::delete(path), Bytes::new()).await.map(drop)
    }

    /// Creates or updates an object by server-side apply.
    pub(crate) async fn apply(&self, path: &str, object: &Value) -> anyhow::Result<Value> {
        let request = Request::patch(format!("{path}?fieldManager=trireme&force=true&fieldValidation=Strict"));
        self.send(request.header(header::CONTENT_TYPE, "application/apply-patch+yaml"), object.to_string().into()).await
    }

    async fn send(&self, request: http::request::Builder, body: Bytes) -> anyhow::Result<Value> {
        let request = request.header(header::AUTHORIZATION, format!("Bearer {}", self.token)).body(body)?;
        let exchange = async { request::send(request::connect_tls(self.port, &self.ca).await?, request).await };
        let response = tokio::time::timeout(TIMEOUT, exchange).await.context("the API server did not respond")??;
        let body = serde_json::from_slice::<Value>(response.body());
        if !response.status().is_success() {
            match body.unwrap_or_default()["message"].as_str() {
                Some(message) => bail!("{message}"),
                None => bail!("{}", response.status()),
            }
        }
        Ok(body?)
    }
}

/// Checks that an object's condition is True; the error is the condition's message.
pub(crate) fn check_condition(object: &Value, condition_type: &str) -> anyhow::Result<()> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let condition = conditions
        .find(|c| c["type"] == condition_type)
        .with_context(|| format!("no {condition_type} condition yet"))?;
    if condition["status"] != "True" {
        bail!("{}", condition["message"].as_str().unwrap_or_default());
    }
    Ok(())
}
