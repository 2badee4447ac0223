//! Helpers shared by the tests.

use std::{process::Child, time::Duration};

use anyhow::{Context as _, bail};
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::Value;
use trireme_testkit::{Cluster, poll};

/// The example that the README applies.
pub(crate) const WEB: &str = include_str!("../../examples/web.yaml");

/// The timeout for a state that needs running containers.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `count` Pods with the label are Ready, and returns them.
pub(crate) fn wait_for_ready_pods(cluster: &Cluster, label: &str, count: usize) -> anyhow::Result<Vec<Value>> {
    poll::until(&format!("{count} ready Pods with label {label}"), LONG_TIMEOUT, || {
        let pods = items(cluster, &format!("get pods -l {label} -o json"))?;
        let ready: Vec<Value> =
            pods.into_iter().filter(|p| p["metadata"]["deletionTimestamp"].is_null() && is_ready(p)).collect();
        if ready.len() != count {
            bail!("{} are ready", ready.len());
        }
        Ok(ready)
    })
}

/// The items of a list.
pub(crate) fn items(cluster: &Cluster, arguments: &str) -> anyhow::Result<Vec<Value>> {
    let list = cluster.kubectl(arguments)?.json()?;
    Ok(list["items"].as_array().context("not a list")?.clone())
}

/// Whether an object's condition Ready is True.
pub(crate) fn is_ready(object: &Value) -> bool {
    condition_status(object, "Ready") == "True"
}

/// The status of a condition, or an empty string if it is absent.
pub(crate) fn condition_status<'a>(object: &'a Value, kind: &str) -> &'a str {
    object["status"]["conditions"]
        .as_array()
        .and_then(|conditions| conditions.iter().find(|c| c["type"] == kind))
        .and_then(|c| c["status"].as_str())
        .unwrap_or_default()
}

/// Sends `GET http://address:port/` from the host and returns the body.
pub(crate) fn http_get(address: &str, port: u16, path: &str) -> anyhow::Result<String> {
    use std::io::{Read as _, Write as _};
    let target: std::net::SocketAddr = format!("{address}:{port}").parse()?;
    let mut stream = std::net::TcpStream::connect_timeout(&target, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    if !head.contains(" 200 ") {
        bail!("{}", head.lines().next().unwrap_or_default());
    }
    Ok(body.to_owned())
}

/// A kube-rs client with the administrator's credentials.
pub(crate) async fn client(cluster: &Cluster) -> anyhow::Result<Client> {
    // Installing it a second time fails harmlessly.
    let _already_installed = rustls::crypto::ring::default_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig())?;
    Ok(Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)?)
}

/// A process that is killed on drop.
pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
