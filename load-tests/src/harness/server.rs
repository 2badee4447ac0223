//! A store and its API server: Trireme's, or etcd and kube-apiserver. Both pairs are started with the same flags and
//! keys.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use bytes::Bytes;
use http::Method;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use trireme_pki::{CaName, Credentials, Identity, Kubeconfig, Pair, Pki};
use trireme_testkit::{poll, ports};

use super::client::{Client, Connector};

/// The timeout of one readiness check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How much of the log is reported if a server does not become ready.
const LOG_TAIL_BYTES: usize = 2000;
/// kube-proxy can take over a minute to program 10,000 Services.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// The binaries to start.
pub(crate) struct Binaries {
    pub(crate) store: PathBuf,
    /// The store's health endpoint.
    pub(crate) store_health: &'static str,
    pub(crate) api: PathBuf,
    /// Flags that only this API server has.
    pub(crate) api_flags: &'static [&'static str],
}

/// A running store and API server.
pub(crate) struct Server {
    pub(crate) connector: Connector,
    pub(crate) api: Process,
    pub(crate) store: Process,
    pub(crate) api_port: u16,
    pub(crate) store_port: u16,
    /// The time from starting the API server, on a running and empty store, until it reports ready.
    pub(crate) startup_time: Duration,
    /// Dropped last.
    _dir: TempDir,
}

/// A process; killed when dropped.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

// === impl Binaries ===

impl Binaries {
    /// The build under test.
    pub(crate) fn current() -> anyhow::Result<Self> {
        Ok(Self::trireme(&trireme_testkit::trireme_binary()?.with_file_name("")))
    }

    /// The build of Trireme in this directory.
    pub(crate) fn trireme(directory: &Path) -> Self {
        Self {
            store: directory.join("trireme-store"),
            store_health: "/readyz",
            api: directory.join("trireme-apiserver"),
            // The OS picks a free port.
            api_flags: &["--resources-port=0"],
        }
    }

    pub(crate) fn upstream(etcd: &Path, kube_apiserver: &Path) -> Self {
        Self { store: etcd.to_owned(), store_health: "/health", api: kube_apiserver.to_owned(), api_flags: &[] }
    }
}

// === impl Server ===

impl Server {
    pub(crate) async fn start(binaries: &Binaries, pki: &Pki) -> anyhow::Result<Self> {
        Self::start_with(binaries, pki, &[]).await
    }

    /// Like [`Self::start`], with more flags for the API server.
    pub(crate) async fn start_with(binaries: &Binaries, pki: &Pki, extra_flags: &[String]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let store_port = ports::reserve()?;
        let health_port = ports::reserve()?;
        let flags = store_flags(pki, &dir.path().join("data"), store_port, health_port)?;
        let store = Process::start(&binaries.store, &flags, dir.path().join("store.log"))?;
        let is_healthy = || async { check_health(health_port, binaries.store_health).await.ok() };
        store.wait_until("the store is healthy", is_healthy).await?;

        let port = ports::reserve()?;
        let connector = Connector::new(pki, port)?;
        let mut flags = api_flags(pki, store_port, port)?;
        flags.extend(binaries.api_flags.iter().map(|flag| (*flag).to_owned()));
        flags.extend_from_slice(extra_flags);
        let started = Instant::now();
        let api = Process::start(&binaries.api, &flags, dir.path().join("api.log"))?;
        api.wait_until("the API server is ready", || async { check_ready(&connector).await.ok() }).await?;
        let startup_time = started.elapsed();
        Ok(Self { connector, api, store, api_port: port, store_port, startup_time, _dir: dir })
    }

    /// Opens connections that can stay idle. Trireme closes one that sends no first request within 32 s.
    pub(crate) async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let open = async || {
            let client = self.connector.connect().await?;
            client.get("/version").await?;
            anyhow::Ok(client)
        };
        futures::future::try_join_all((0..count).map(|_| open())).await
    }

    /// Writes a kubeconfig with which a component connects as `identity`.
    pub(crate) fn write_kubeconfig(&self, path: &Path, pki: &Pki, identity: &Identity) -> anyhow::Result<()> {
        let Pair { cert, key } = pki.issue(identity)?;
        let kubeconfig = Kubeconfig {
            cluster: "benchmark".to_owned(),
            server: url(self.api_port),
            ca_pem: pki.ca(CaName::Cluster).certificate().to_owned(),
            user: identity.common_name.clone(),
            credentials: Credentials::Certificate { cert, key },
        };
        Ok(kubeconfig.write(path)?)
    }

    pub(crate) fn pids(&self) -> [i32; 2] {
        [self.api.pid(), self.store.pid()]
    }
}

async fn check_ready(connector: &Connector) -> anyhow::Result<()> {
    let check = async { connector.connect().await?.send(Method::GET, "/readyz", Bytes::new()).await };
    tokio::time::timeout(CHECK_TIMEOUT, check).await?
}

/// Checks a plain HTTP health endpoint.
pub(crate) async fn check_health(port: u16, path: &str) -> anyhow::Result<()> {
    let check = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        response.starts_with("HTTP/1.1 200 ").then_some(()).context("the health check did not return 200")
    };
    tokio::time::timeout(CHECK_TIMEOUT, check).await?
}

fn store_flags(pki: &Pki, data: &Path, client_port: u16, health_port: u16) -> anyhow::Result<Vec<String>> {
    let Pair { cert, key } = pki.issue(&Identity::store_member("store", &[]))?;
    let (cert, key) = (cert.display(), key.display());
    let ca = pki.ca_file(CaName::Store);
    let ca = ca.display();
    let (client_url, peer_url) = (url(client_port), url(ports::reserve()?));
    Ok(vec![
        "--name=store".to_owned(),
        format!("--data-dir={}", data.display()),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster=store={peer_url}"),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={ca}"),
        "--client-cert-auth=true".to_owned(),
        format!("--peer-cert-file={cert}"),
        format!("--peer-key-file={key}"),
        format!("--peer-trusted-ca-file={ca}"),
        format!("--listen-metrics-urls=http://127.0.0.1:{health_port}"),
    ])
}

fn api_flags(pki: &Pki, store_port: u16, port: u16) -> anyhow::Result<Vec<String>> {
    let serving = pki.issue(&Identity::apiserver(&[], "10.96.0.1", "cluster.local"))?;
    let client = pki.issue(&Identity::apiserver_store_client())?;
    Ok(vec![
        format!("--etcd-servers={}", url(store_port)),
        format!("--etcd-cafile={}", pki.ca_file(CaName::Store).display()),
        format!("--etcd-certfile={}", client.cert.display()),
        format!("--etcd-keyfile={}", client.key.display()),
        "--bind-address=127.0.0.1".to_owned(),
        format!("--secure-port={port}"),
        // A documentation address (RFC 5737). Nothing connects to it, and Endpoints cannot contain a loopback address.
        "--advertise-address=192.0.2.1".to_owned(),
        format!("--tls-cert-file={}", serving.cert.display()),
        format!("--tls-private-key-file={}", serving.key.display()),
        format!("--client-ca-file={}", pki.ca_file(CaName::Cluster).display()),
        format!("--service-account-key-file={}", pki.service_account_public_key().display()),
        format!("--service-account-signing-key-file={}", pki.service_account_key().display()),
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
        "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        "--authorization-mode=Node,RBAC".to_owned(),
    ])
}

fn url(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

// === impl Process ===

impl Process {
    pub(crate) fn start(binary: &Path, flags: &[String], log: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&log)?;
        let mut command = Command::new(binary);
        command.args(flags).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let child = command.spawn().with_context(|| binary.display().to_string())?;
        Ok(Self { child, log })
    }

    pub(crate) fn pid(&self) -> i32 {
        // Linux PIDs always fit.
        i32::try_from(self.child.id()).unwrap_or(i32::MAX)
    }

    pub(crate) fn copy_log(&self, directory: &Path) -> anyhow::Result<()> {
        let name = self.log.file_name().context("the log has no name")?;
        fs::copy(&self.log, directory.join(name)).with_context(|| directory.display().to_string())?;
        Ok(())
    }

    /// Polls until `check` succeeds. The error includes the end of the log.
    pub(crate) async fn wait_until<F>(&self, description: &str, check: impl FnMut() -> F) -> anyhow::Result<()>
    where
        F: Future<Output = Option<()>>,
    {
        poll::until_some(description, WAIT_TIMEOUT, check).await.with_context(|| {
            let log = fs::read(&self.log).unwrap_or_default();
            String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
