//! Helpers shared by the tests.

use std::{path::PathBuf, process::Child, time::Duration};

use anyhow::{Context as _, bail};
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::Value;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use trireme_testkit::{Cluster, Options, poll};
use trireme_tests::api::Api;

/// The example that the README applies.
pub(crate) const WEB: &str = include_str!("../../examples/web.yaml");

/// The timeout for a state that needs running containers, on a machine that runs several clusters.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(120);

/// The path of the default namespace, below which the resources of the core API group are served.
pub(crate) const DEFAULT: &str = "/api/v1/namespaces/default";

/// These arguments of `trireme up`, without the recorder and the metrics server, which slow down starting and stopping.
pub(crate) fn without_add_ons(arguments: &str) -> Options {
    Options::new(&format!("--no-recorder --no-metrics-server {arguments}"))
}

/// The `trireme` that was built with these tests. Only a debug build lists its flags, and `verify` tests a release build.
pub(crate) fn debug_binary() -> anyhow::Result<PathBuf> {
    let tests = std::env::current_exe()?;
    let profile = tests.ancestors().find(|directory| directory.ends_with("debug"));
    Ok(profile.context("the tests are not a debug build")?.join("trireme"))
}

/// Polls `check` with one connection to the API server.
pub(crate) fn wait_for<T>(
    cluster: &Cluster,
    description: &str,
    mut check: impl FnMut(&Api) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let api = Api::new(&cluster.kubeconfig())?;
    poll::until(description, LONG_TIMEOUT, || check(&api))
}

/// Waits until `count` Pods with the label are Ready, and returns them.
pub(crate) fn wait_for_ready_pods(cluster: &Cluster, label: &str, count: usize) -> anyhow::Result<Vec<Value>> {
    wait_for(cluster, &format!("{count} ready Pods with label {label}"), |api| {
        let pods = api.list(&format!("{DEFAULT}/pods?labelSelector={label}"))?;
        let ready: Vec<Value> =
            pods.into_iter().filter(|p| p["metadata"]["deletionTimestamp"].is_null() && is_ready(p)).collect();
        if ready.len() != count {
            bail!("{} are ready", ready.len());
        }
        Ok(ready)
    })
}

/// Waits for an Event about the named object whose message contains the text.
pub(crate) fn wait_for_event(cluster: &Cluster, name: &str, text: &str) -> anyhow::Result<()> {
    wait_for(cluster, &format!("an Event of {name} with {text:?}"), |api| {
        let messages = event_messages(api, name)?;
        if messages.contains(text) { Ok(()) } else { bail!("{messages}") }
    })
}

/// The messages of the Events about the named object, one per line.
pub(crate) fn event_messages(api: &Api, name: &str) -> anyhow::Result<String> {
    let events = api.list(&format!("{DEFAULT}/events?fieldSelector=involvedObject.name={name}"))?;
    Ok(events.iter().filter_map(|event| event["message"].as_str()).collect::<Vec<_>>().join("\n"))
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
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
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
    let _already_installed = trireme_service::tls::ring_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig())?;
    Ok(Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)?)
}

/// A connection to the first store member, with the operator's certificate.
pub(crate) async fn store_channel(cluster: &Cluster) -> anyhow::Result<Channel> {
    let pki = |file: &str| std::fs::read(cluster.state().join("pki").join(file)).with_context(|| file.to_owned());
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(pki("store-ca.crt")?))
        .identity(Identity::from_pem(pki("operator.crt")?, pki("operator.key")?));
    let url = format!("https://127.0.0.1:{}", cluster.port("store")?);
    Ok(Channel::from_shared(url)?.tls_config(tls)?.connect().await?)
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
