//! A store and an API server for one test or several, and a small HTTP client.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use trireme_pki::{Identity, Pki};
use trireme_testkit::{kubectl, poll, ports};

use crate::discard::DiscardAfterClose;

/// Ends a test that hangs. It measures nothing, so it allows for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// For a wait that must not be ended by the API server's default request timeout of a minute.
const BEFORE_DEFAULT_TIMEOUT: Duration = Duration::from_secs(50);

/// A store and an API server, both of which are stopped on drop.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    pub(crate) https_port: u16,
    pub(crate) grpc_port: u16,
    store_port: u16,
    peer_port: u16,
    pub(crate) token: String,
    store: Option<Child>,
    api: Option<Child>,
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub(crate) struct TestResponse {
    pub(crate) status: u16,
    pub(crate) headers: http::HeaderMap,
    pub(crate) text: String,
}

/// A client of the gRPC endpoint.
pub(crate) type GrpcClient = trireme_proto::resources::v1::resources_client::ResourcesClient<tonic::transport::Channel>;

/// The events of a watch, one per line.
pub(crate) struct WatchStream {
    body: Incoming,
    buffer: Vec<u8>,
}

// === impl Cluster ===

impl Cluster {
    /// Starts both and waits until the API server is ready.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// A cluster for all tests that call this at the same time. Each must keep to a namespace of its own name.
    ///
    /// `cargo xtask test` runs their modules in one process; see `xtask/src/test/together.rs`.
    pub(crate) async fn shared() -> Arc<Self> {
        // The last test that holds the cluster stops it. Nothing would drop a strong reference in a static.
        static CURRENT: tokio::sync::Mutex<Weak<Cluster>> = tokio::sync::Mutex::const_new(Weak::new());

        let mut current = CURRENT.lock().await;
        if let Some(cluster) = current.upgrade() {
            return cluster;
        }
        let cluster = Arc::new(Self::start().await);
        *current = Arc::downgrade(&cluster);
        cluster
    }

    /// Like `start`, with extra flags for the API server.
    pub(crate) async fn start_with(flags: &[&str]) -> Self {
        let mut cluster = Self::new();
        cluster.start_store();
        cluster.start_api(flags);
        cluster.wait_until_ready().await;
        cluster
    }

    /// Creates a cluster without starting either process.
    pub(crate) fn new() -> Self {
        let _ = trireme_service::tls::ring_provider().install_default();
        let dir = tempfile::tempdir().unwrap();
        let [https_port, grpc_port, store_port, peer_port] = [(); 4].map(|()| ports::reserve().unwrap());
        let pki = dir.path().join("pki");
        let token = generate_pki(&pki);
        Self { dir, https_port, grpc_port, store_port, peer_port, token, store: None, api: None }
    }

    /// The path of a file in the cluster's PKI directory.
    pub(crate) fn pki_path(&self, name: &str) -> PathBuf {
        self.dir.path().join("pki").join(name)
    }

    pub(crate) fn start_store(&mut self) {
        let executable = binary("trireme-store");
        let (clients, peers) = (url(self.store_port), url(self.peer_port));
        let file = |name: &str| self.pki_path(name).display().to_string();
        let child = Command::new(executable)
            .args(["--name=store-1", "--client-cert-auth"])
            .arg(format!("--data-dir={}", self.dir.path().join("store").display()))
            .arg(format!("--listen-client-urls={clients}"))
            .arg(format!("--advertise-client-urls={clients}"))
            .arg(format!("--listen-peer-urls={peers}"))
            .arg(format!("--initial-advertise-peer-urls={peers}"))
            .arg(format!("--initial-cluster=store-1={peers}"))
            .arg(format!("--cert-file={}", file("store-store-1.crt")))
            .arg(format!("--key-file={}", file("store-store-1.key")))
            .arg(format!("--trusted-ca-file={}", file("store-ca.crt")))
            .arg(format!("--peer-cert-file={}", file("store-store-1.crt")))
            .arg(format!("--peer-key-file={}", file("store-store-1.key")))
            .arg(format!("--peer-trusted-ca-file={}", file("store-ca.crt")))
            .stdout(Stdio::null())
            .stderr(open_log(self.dir.path(), "store.log"))
            .spawn()
            .unwrap();
        self.store = Some(child);
    }

    pub(crate) fn start_api(&mut self, flags: &[&str]) {
        let file = |name: &str| self.pki_path(name).display().to_string();
        let defaults = ["--bind-address=127.0.0.1", "--advertise-address=192.0.2.1"];
        let name = |flag: &str| flag.split('=').next().unwrap_or_default().to_owned();
        let is_overridden = |default: &str| flags.iter().any(|flag| name(flag) == name(default));
        let child = Command::new(env!("CARGO_BIN_EXE_trireme-apiserver"))
            .arg(format!("--etcd-servers={}", url(self.store_port)))
            .arg(format!("--etcd-cafile={}", file("store-ca.crt")))
            .arg(format!("--etcd-certfile={}", file("apiserver-store-client.crt")))
            .arg(format!("--etcd-keyfile={}", file("apiserver-store-client.key")))
            .args(defaults.iter().filter(|flag| !is_overridden(flag)))
            .arg(format!("--secure-port={}", self.https_port))
            .arg(format!("--resources-port={}", self.grpc_port))
            .arg(format!("--tls-cert-file={}", file("apiserver.crt")))
            .arg(format!("--tls-private-key-file={}", file("apiserver.key")))
            .arg(format!("--client-ca-file={}", file("ca.crt")))
            .arg(format!("--token-auth-file={}", file("tokens.csv")))
            .arg(format!("--service-account-key-file={}", file("sa.pub")))
            .arg(format!("--service-account-signing-key-file={}", file("sa.key")))
            .arg(format!("--encryption-provider-config={}", file("encryption.yaml")))
            .args(flags)
            .stdout(Stdio::null())
            .stderr(open_log(self.dir.path(), "api.log"))
            .spawn()
            .unwrap();
        self.api = Some(child);
    }

    /// Waits for the API server to exit. Returns whether it exited cleanly, and its log.
    pub(crate) fn wait_for_exit(&mut self) -> (bool, String) {
        let child = self.api.as_mut().unwrap();
        let status =
            poll::until("the API server's exit", TIMEOUT, || child.try_wait()?.context("still running")).unwrap();
        (status.success(), self.log())
    }

    /// The API server's peak memory, in MiB.
    pub(crate) fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.api.as_ref().unwrap().id())).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
    }

    /// The CPU time that the API server has used.
    pub(crate) fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.api.as_ref().unwrap().id())).unwrap();
        // `utime` and `stime`, in ticks of 10 ms.
        let ticks = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
        ticks.map(|ticks| Duration::from_millis(10 * ticks.parse::<u64>().unwrap())).sum()
    }

    /// The API server's log.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("api.log")).unwrap_or_default()
    }

    /// Kills the API server, as a crash would.
    pub(crate) fn kill_api(&mut self) {
        kill(&mut self.api);
    }

    /// Signals the API server to shut down.
    pub(crate) fn terminate_api(&self) {
        self.signal_api("TERM");
    }

    pub(crate) fn signal_api(&self, signal: &str) {
        let id = self.api.as_ref().unwrap().id().to_string();
        assert!(Command::new("sh").args(["-c", &format!("kill -{signal} {id}")]).status().unwrap().success());
    }

    /// Kills the store, as a crash would.
    pub(crate) fn kill_store(&mut self) {
        kill(&mut self.store);
    }

    /// Waits until the API server is ready.
    pub(crate) async fn wait_until_ready(&self) {
        let ready =
            async || self.try_send("GET", "/readyz", &[], "").await.ok().filter(|response| response.status == 200);
        self.wait_for("readiness", ready).await;
    }

    /// Polls until `poll` returns a value. On timeout it shows the API server's log.
    pub(crate) async fn wait_for<T, F>(&self, description: &str, poll: impl FnMut() -> F) -> T
    where
        F: Future<Output = Option<T>>,
    {
        poll::until_some(description, TIMEOUT, poll).await.unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }

    /// Sends one request as the administrator.
    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl AsRef<[u8]>,
    ) -> TestResponse {
        self.try_send(method, path, headers, body).await.unwrap()
    }

    pub(crate) async fn try_send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl AsRef<[u8]>,
    ) -> anyhow::Result<TestResponse> {
        let response = self.open(method, path, headers, body).await?;
        let (head, body) = response.into_parts();
        let text = String::from_utf8_lossy(&body.collect().await?.to_bytes()).into_owned();
        Ok(TestResponse { status: head.status.as_u16(), headers: head.headers, text })
    }

    /// The bytes of a response.
    pub(crate) async fn get_bytes(&self, path: &str, headers: &[(&str, &str)]) -> Bytes {
        self.open("GET", path, headers, "").await.unwrap().into_body().collect().await.unwrap().to_bytes()
    }

    /// Runs kubectl as the administrator.
    pub(crate) fn kubectl(&self, arguments: &[&str], input: &str) -> kubectl::Output {
        let (server, ca_file) = (url(self.https_port), self.pki_path("ca.crt").display().to_string());
        let connection_flags = ["--server", &server, "--certificate-authority", &ca_file, "--token", &self.token];
        let empty_kubeconfig = self.dir.path().join("kubeconfig");
        kubectl::run(
            kubectl::command(&empty_kubeconfig, self.dir.path(), &[&connection_flags, arguments].concat()),
            input,
        )
        .unwrap()
    }

    /// Sends a request without waiting for the end of the response.
    pub(crate) async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl AsRef<[u8]>,
    ) -> anyhow::Result<http::Response<Incoming>> {
        let body = body.as_ref();
        let (input, output) = TcpStream::connect(("127.0.0.1", self.https_port)).await?.into_split();
        let tcp = tokio::io::join(input, DiscardAfterClose(output));
        let tls = TlsConnector::from(self.tls_config()).connect(ServerName::try_from("localhost")?, tcp).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        let mut request = http::Request::builder().method(method).uri(path).header("host", "localhost");
        let has_header = |name: &str| headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name));
        if !has_header("authorization") {
            request = request.header("authorization", format!("Bearer {}", self.token));
        }
        if !body.is_empty() && !has_header("content-type") {
            request = request.header("content-type", "application/json");
        }
        for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
            request = request.header(*name, *value);
        }
        Ok(sender.send_request(request.body(Full::new(Bytes::copy_from_slice(body)))?).await?)
    }

    /// Opens an HTTP/2 connection.
    pub(crate) async fn connect_http2(&self) -> hyper::client::conn::http2::SendRequest<Full<Bytes>> {
        let mut tls_config = (*self.tls_config()).clone();
        tls_config.alpn_protocols = vec![b"h2".to_vec()];
        let tcp = TcpStream::connect(("127.0.0.1", self.https_port)).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let tls = TlsConnector::from(Arc::new(tls_config)).connect(name, tcp).await.unwrap();
        let handshake =
            hyper::client::conn::http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), TokioIo::new(tls));
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        sender
    }

    /// Sends a GET request over HTTP/2 as the administrator.
    pub(crate) async fn get_http2(&self, path: &str) -> http::Response<Incoming> {
        let mut sender = self.connect_http2().await;
        let request = http::Request::get(format!("https://localhost{path}"))
            .header("authorization", format!("Bearer {}", self.token))
            .body(Full::new(Bytes::new()));
        sender.send_request(request.unwrap()).await.unwrap()
    }

    /// Sends request headers that announce a body, and never finishes the body. Returns everything received until the
    /// server closed the connection.
    pub(crate) async fn send_incomplete_body(&self, authenticated: bool, path: &str, chunked: bool) -> String {
        let mut tls = self.connect().await;
        let authorization = if authenticated { self.authorization() } else { String::new() };
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\n{authorization}Content-Type: application/json\r\n\
             {}",
            if chunked { "Transfer-Encoding: chunked\r\n\r\n1\r\n{" } else { "Content-Length: 3000000\r\n\r\n{" }
        );
        tls.write_all(head.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        // It does not matter here whether the connection closes cleanly.
        let _ = tokio::time::timeout(BEFORE_DEFAULT_TIMEOUT, tls.read_to_end(&mut response))
            .await
            .expect("the server did not close the connection");
        String::from_utf8_lossy(&response).into_owned()
    }

    /// Opens a connection without sending anything.
    pub(crate) async fn connect(&self) -> tokio_rustls::client::TlsStream<TcpStream> {
        let tcp = TcpStream::connect(("127.0.0.1", self.https_port)).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        TlsConnector::from(self.tls_config()).connect(name, tcp).await.unwrap()
    }

    /// The administrator's authorization header line.
    pub(crate) fn authorization(&self) -> String {
        format!("Authorization: Bearer {}\r\n", self.token)
    }

    fn tls_config(&self) -> Arc<rustls::ClientConfig> {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(self.pki_path("ca.crt")).unwrap() {
            roots.add(certificate.unwrap()).unwrap();
        }
        let builder = rustls::ClientConfig::builder_with_provider(trireme_service::tls::ring_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap();
        Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, &[], "").await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.send("POST", path, &[], &body.to_string()).await
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> TestResponse {
        self.send("PUT", path, &[], &body.to_string()).await
    }

    pub(crate) async fn merge_patch(&self, path: &str, patch: &Value) -> TestResponse {
        self.send("PATCH", path, &[("content-type", "application/merge-patch+json")], &patch.to_string()).await
    }

    /// Grants a user one RBAC rule in all namespaces.
    pub(crate) async fn grant(&self, user: &str, rule: &Value) {
        let role = json!({"metadata": {"name": user}, "rules": [rule]});
        let binding = json!({"metadata": {"name": user}, "roleRef": {"kind": "ClusterRole", "name": user},
            "subjects": [{"kind": "User", "name": user}]});
        for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
            let created = self.post(&format!("/apis/rbac.authorization.k8s.io/v1/{resource}"), &object).await;
            assert_eq!(created.status, 201, "{}", created.text);
        }
    }

    pub(crate) async fn delete(&self, path: &str) -> TestResponse {
        self.send("DELETE", path, &[], "").await
    }

    /// Creates a namespace that is ready for objects, and returns the path of its ConfigMaps.
    pub(crate) async fn namespace(&self, name: &str) -> String {
        let created = self.post("/api/v1/namespaces", &json!({"metadata": {"name": name}})).await;
        assert_eq!(created.status, 201, "{}", created.text);
        format!("/api/v1/namespaces/{name}/configmaps")
    }

    /// Starts a watch.
    pub(crate) async fn watch(&self, path: &str) -> WatchStream {
        let response = self.open("GET", path, &[], "").await.unwrap();
        assert_eq!(response.status(), 200);
        WatchStream { body: response.into_body(), buffer: Vec::new() }
    }

    /// Connects an etcd client to the store.
    pub(crate) async fn store_client(
        &self,
    ) -> trireme_proto::etcdserverpb::kv_client::KvClient<tonic::transport::Channel> {
        use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
        let read = |name: &str| std::fs::read(self.pki_path(name)).unwrap();
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(read("store-ca.crt")))
            .identity(Identity::from_pem(read("operator.crt"), read("operator.key")));
        let channel = Endpoint::from_shared(url(self.store_port)).unwrap().tls_config(tls).unwrap();
        trireme_proto::etcdserverpb::kv_client::KvClient::new(channel.connect().await.unwrap())
    }

    /// The value of a key in the store.
    pub(crate) async fn stored_value(&self, key: &str) -> Bytes {
        let request = trireme_proto::etcdserverpb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.store_client().await.range(request).await.unwrap().into_inner().kvs.pop().expect(key).value
    }

    /// Writes an object back unchanged, as `kubectl get -o json | kubectl replace -f -` does. Returns whether a write
    /// occurred.
    pub(crate) async fn noop_update_writes(&self, path: &str) -> bool {
        let fetched = self.get(path).await;
        let put = self.put(path, &fetched.json()).await;
        assert_eq!((fetched.status, put.status), (200, 200), "{}\n{}", fetched.text, put.text);
        put.version() != fetched.version()
    }

    /// Connects to the gRPC endpoint as the component with this name.
    pub(crate) async fn grpc_client(&self, identity: &str) -> GrpcClient {
        self.try_grpc_client(identity).await.unwrap()
    }

    /// Like `grpc_client`, for when the endpoint may not be listening yet.
    pub(crate) async fn try_grpc_client(&self, identity: &str) -> Result<GrpcClient, tonic::transport::Error> {
        self.grpc_channel(identity).await.map(GrpcClient::new)
    }

    pub(crate) async fn grpc_channel(
        &self,
        identity: &str,
    ) -> Result<tonic::transport::Channel, tonic::transport::Error> {
        use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
        let read = |name: &str| std::fs::read(self.pki_path(name)).unwrap();
        let tls = ClientTlsConfig::new()
            .domain_name("localhost")
            .ca_certificate(Certificate::from_pem(read("ca.crt")))
            .identity(Identity::from_pem(read(&format!("{identity}.crt")), read(&format!("{identity}.key"))));
        let channel = Endpoint::from_shared(url(self.grpc_port)).unwrap().tls_config(tls).unwrap();
        channel.connect().await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        kill(&mut self.api);
        kill(&mut self.store);
    }
}

// === impl TestResponse ===

impl TestResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// The object's resourceVersion.
    pub(crate) fn version(&self) -> String {
        self.json()["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned()
    }

    pub(crate) fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }

    pub(crate) fn reason(&self) -> String {
        self.json()["reason"].as_str().unwrap_or_default().to_owned()
    }
}

// === impl WatchStream ===

impl WatchStream {
    /// The next event, or `None` when the watch ends.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame =
                tokio::time::timeout(TIMEOUT, self.body.frame()).await.expect("timed out waiting for an event")?;
            match frame {
                Ok(frame) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Err(_) => return None,
            }
        }
    }

    /// Type and name of the next event.
    pub(crate) async fn next_change(&mut self) -> (String, String) {
        let event = self.next().await.expect("the watch ended");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (text(&event["type"]), text(&event["object"]["metadata"]["name"]))
    }
}

fn kill(child: &mut Option<Child>) {
    if let Some(mut child) = child.take() {
        let _ = child.kill();
        let _ = child.wait();
    }
}

fn url(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

fn open_log(dir: &Path, name: &str) -> std::fs::File {
    std::fs::OpenOptions::new().create(true).append(true).open(dir.join(name)).unwrap()
}

/// Generates the keys and certificates for both servers and for some clients. Returns the administrator's token.
fn generate_pki(dir: &Path) -> String {
    let pki = Pki::open(dir).unwrap();
    for identity in [
        Identity::apiserver(&[], "10.96.0.1", "cluster.local"),
        Identity::apiserver_store_client(),
        Identity::operator(),
        Identity::store_member("store-1", &[]),
        Identity::scheduler(),
        Identity::controllers(),
        Identity::kubelet("n1"),
        Identity::user("alice", None),
        Identity::user("root", Some("system:masters")),
    ] {
        pki.issue(&identity).unwrap();
    }
    pki.admin_token().unwrap()
}

/// The path of another binary of this workspace.
fn binary(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_BIN_EXE_trireme-apiserver")).with_file_name(name);
    assert!(path.exists(), "{} is missing: `cargo build -p {name}`", path.display());
    path
}
