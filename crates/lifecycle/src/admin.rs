//! A minimal client for the cluster's API server, authenticated as the administrator.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::Value;
use trireme_machine::{process::probe, state::StateDir};
use trireme_machinery::status::Status;
use trireme_pki::CaName;
use trireme_service::connect;

/// Longer than an admission webhook may take.
const TIMEOUT: Duration = Duration::from_secs(35);

/// The client.
pub struct AdminClient {
    address: SocketAddr,
    ca: PathBuf,
    token: String,
}

impl AdminClient {
    /// Reads the port and the credentials from the state directory. Writes nothing, so it works on a full disk.
    pub fn open(state: &StateDir) -> anyhow::Result<Self> {
        let address = (Ipv4Addr::LOCALHOST, state.port("apiserver")?).into();
        let file = state.pki_dir().join("tokens.csv");
        let tokens = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let token = tokens.split(',').next().unwrap_or_default().to_owned();
        Ok(Self { address, ca: state.pki_dir().join(format!("{}.crt", CaName::Cluster.file())), token })
    }

    /// Uses the API server of another machine of the control plane.
    pub fn at(self, address: Ipv4Addr) -> Self {
        Self { address: (address, self.address.port()).into(), ..self }
    }

    /// Reads an object or a list.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send(Request::get(path), Bytes::new()).await
    }

    /// Reads an object that may not exist.
    pub async fn get_opt(&self, path: &str) -> anyhow::Result<Option<Value>> {
        let response = self.exchange(Request::get(path), Bytes::new()).await?;
        (response.status() != StatusCode::NOT_FOUND).then(|| parse(&response)).transpose()
    }

    /// Creates an object in a collection.
    pub async fn create(&self, collection: &str, object: &Value) -> anyhow::Result<Value> {
        let request = Request::post(collection).header(header::CONTENT_TYPE, "application/json");
        self.send(request, object.to_string().into()).await
    }

    /// The aggregated discovery document of all named groups.
    pub(crate) async fn discovery(&self) -> anyhow::Result<Value> {
        let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        self.send(Request::get("/apis").header(header::ACCEPT, accept), Bytes::new()).await
    }

    /// An object that does not exist is not an error.
    pub async fn delete(&self, path: &str) -> anyhow::Result<()> {
        let response = self.exchange(Request::delete(path), Bytes::new()).await?;
        if response.status() == StatusCode::NOT_FOUND { Ok(()) } else { parse(&response).map(drop) }
    }

    /// Applies a merge patch.
    pub async fn merge(&self, path: &str, patch: &Value) -> anyhow::Result<()> {
        let request = Request::patch(path).header(header::CONTENT_TYPE, "application/merge-patch+json");
        self.send(request, patch.to_string().into()).await.map(drop)
    }

    /// Creates or updates an object by server-side apply.
    pub async fn apply(&self, path: &str, object: &Value) -> anyhow::Result<Value> {
        let request = Request::patch(format!("{path}?fieldManager=trireme&force=true&fieldValidation=Strict"));
        self.send(request.header(header::CONTENT_TYPE, "application/apply-patch+yaml"), object.to_string().into()).await
    }

    /// Watches one object of a collection. Calls `notify` once the watch has begun, and after each event.
    pub(crate) async fn watch(&self, collection: &str, name: &str, notify: impl Fn()) -> anyhow::Result<()> {
        self.follow(&format!("{collection}?watch=true&fieldSelector=metadata.name%3D{name}"), notify).await
    }

    /// Calls `notify` once the watch at `path` has begun, and after each event.
    pub async fn follow(&self, path: &str, notify: impl Fn()) -> anyhow::Result<()> {
        let response = self.open_response(Request::get(path), Bytes::new()).await?;
        ensure!(response.status().is_success(), "{}", response.status());
        let mut events = response.into_body();
        notify();
        while events.frame().await.transpose()?.is_some() {
            notify();
        }
        Ok(())
    }

    async fn send(&self, request: http::request::Builder, body: Bytes) -> anyhow::Result<Value> {
        parse(&self.exchange(request, body).await?)
    }

    async fn exchange(&self, request: http::request::Builder, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let exchange = async {
            let (head, body) = self.open_response(request, body).await?.into_parts();
            anyhow::Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
        };
        tokio::time::timeout(TIMEOUT, exchange).await.context("the API server did not respond")?
    }

    async fn open_response(&self, request: http::request::Builder, body: Bytes) -> anyhow::Result<Response<Incoming>> {
        let request = request.header(header::AUTHORIZATION, format!("Bearer {}", self.token));
        let request = request.header(header::HOST, "localhost").body(connect::full_body(body))?;
        Ok(connect::send(Box::new(probe::connect_tls(self.address, &self.ca).await?), request).await?)
    }
}

fn parse(response: &Response<Bytes>) -> anyhow::Result<Value> {
    if response.status().is_success() {
        return Ok(serde_json::from_slice(response.body())?);
    }

    // A caller can downcast the error to the `Status`.
    match serde_json::from_slice::<Status>(response.body()) {
        Ok(status) if !status.message.is_empty() => Err(status.into()),
        _ => bail!("{}", response.status()),
    }
}

/// Checks that an object's condition is True; the error is the condition's message.
pub fn check_condition(object: &Value, condition_type: &str) -> anyhow::Result<()> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let condition = conditions
        .find(|c| c["type"] == condition_type)
        .with_context(|| format!("no {condition_type} condition yet"))?;
    if condition["status"] != "True" {
        bail!("{}", condition["message"].as_str().unwrap_or_default());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_its_status() {
        let refusal =
            |body: &'static str| parse(&Response::builder().status(403).body(body.into()).unwrap()).unwrap_err();
        let error = refusal(r#"{"message": "no", "reason": "Forbidden", "code": 403}"#);
        assert!(error.to_string() == "no" && error.downcast_ref::<Status>().unwrap().is_forbidden());
        assert_eq!(refusal("<html>").to_string(), "403 Forbidden");
    }
}
