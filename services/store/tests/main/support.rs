//! Members as processes, and clients for them.
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use tonic::transport::Channel;
use trireme_proto::etcdserverpb as pb;
use trireme_proto::etcdserverpb::cluster_client::ClusterClient;
use trireme_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use trireme_proto::etcdserverpb::kv_client::KvClient;
use trireme_proto::etcdserverpb::lease_client::LeaseClient;
use trireme_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use trireme_proto::etcdserverpb::request_op::Request;
use trireme_proto::etcdserverpb::watch_client::WatchClient;
use trireme_proto::store::v1::store_client::StoreClient;
use trireme_service::tls::{self, CaBundle, Identity};
use trireme_testkit::poll::{self, TIMEOUT};
use trireme_testkit::ports;

pub(crate) type RpcResult<T> = Result<T, tonic::Status>;

fn write_pki(dir: &Path) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    std::fs::write(dir.join("ca.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(params, key);
    let mut params = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    std::fs::write(dir.join("member.crt"), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    std::fs::write(dir.join("member.key"), key.serialize_pem()).unwrap();
}

/// One member, running or not.
pub(crate) struct Member {
    pub(crate) name: String,
    client_port: u16,
    pub(crate) metrics_port: u16,
    peer_port: u16,
    /// Whether it starts with `--initial-cluster-state=existing`.
    pub(crate) joins_existing: bool,
    child: Option<Child>,
}

impl Member {
    fn new(i: usize) -> Self {
        let [client_port, metrics_port, peer_port] = [(); 3].map(|()| ports::reserve().unwrap());
        Self { name: format!("m{i}"), client_port, metrics_port, peer_port, joins_existing: false, child: None }
    }
}

/// Members of one cluster. They are killed when it is dropped.
pub(crate) struct Cluster {
    dir: tempfile::TempDir,
    pub(crate) members: Vec<Member>,
    flags: Vec<String>,
}

impl Cluster {
    /// Starts members and waits until they serve.
    pub(crate) async fn start(count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::new(count, flags);
        cluster.restart(&(0..count).collect::<Vec<_>>()).await;
        cluster
    }

    /// Configures members without starting them.
    pub(crate) fn new(count: usize, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_pki(dir.path());
        let flags = flags.iter().map(|f| (*f).to_owned()).collect();
        Self { dir, members: (0..count).map(Member::new).collect(), flags }
    }

    /// Configures an additional member that joins the running cluster.
    pub(crate) fn configure_joiner(&mut self) {
        self.members.push(Member { joins_existing: true, ..Member::new(self.members.len()) });
    }

    pub(crate) fn peer_url(&self, i: usize) -> String {
        format!("https://127.0.0.1:{}", self.members[i].peer_port)
    }

    /// Gives a stopped member another peer URL.
    pub(crate) fn change_peer_port(&mut self, i: usize) {
        self.members[i].peer_port = ports::reserve().unwrap();
        self.accept_changed_flags(i);
    }

    /// Lets a member restart although `--initial-cluster` has changed since its first start.
    pub(crate) fn accept_changed_flags(&mut self, i: usize) {
        self.members[i].joins_existing = true;
    }

    /// Deletes a stopped member's data.
    pub(crate) fn wipe(&self, i: usize) {
        std::fs::remove_dir_all(self.data_dir(i)).unwrap();
    }

    /// Copies an idle member's data, as a snapshot of its disk would.
    pub(crate) fn copy_data(&self, i: usize) {
        let copy = self.data_dir(i).with_extension("copy");
        assert!(Command::new("cp").arg("-a").arg(self.data_dir(i)).arg(copy).status().unwrap().success());
    }

    /// Replaces a stopped member's data with the copy.
    pub(crate) fn roll_back(&self, i: usize) {
        self.wipe(i);
        std::fs::rename(self.data_dir(i).with_extension("copy"), self.data_dir(i)).unwrap();
    }

    /// Waits until a member's process exits by itself.
    pub(crate) async fn wait_for_exit(&mut self, i: usize) {
        let child = self.members[i].child.as_mut().unwrap();
        poll::until_true(&format!("member {i} exits"), || child.try_wait().unwrap().is_some()).await.unwrap();
        self.members[i].child = None;
    }

    /// Waits until every member's log contains the client URL of member `i`, which marks it as started.
    pub(crate) async fn wait_until_published(&self, i: usize) {
        let url = format!("https://127.0.0.1:{}", self.members[i].client_port);
        let has_record = |member| {
            let log = std::fs::read_dir(self.data_dir(member).join("wal")).unwrap();
            let mut files = log.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
            files.any(|bytes| bytes.windows(url.len()).any(|window| window == url.as_bytes()))
        };
        poll::until_true(&format!("member {i} is recorded"), || (0..self.members.len()).all(has_record)).await.unwrap();
    }

    pub(crate) fn data_dir(&self, i: usize) -> PathBuf {
        self.dir.path().join(&self.members[i].name)
    }

    /// The first file of a member's write-ahead log.
    pub(crate) fn first_wal_file(&self, i: usize) -> PathBuf {
        self.data_dir(i).join("wal/0000000000000001.wal")
    }

    /// A member's log output.
    pub(crate) fn log(&self, i: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("log{i}"))).unwrap()
    }

    /// How many snapshots a member has on disk.
    pub(crate) fn snapshot_count(&self, i: usize) -> usize {
        let files = std::fs::read_dir(self.data_dir(i).join("snap")).into_iter().flatten();
        files.filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|e| e == "snap")).count()
    }

    pub(crate) fn command(&self, i: usize) -> Command {
        let pki = |file: &str| self.dir.path().join(file).display().to_string();
        let list = self.members.iter().map(|m| format!("{}=https://127.0.0.1:{}", m.name, m.peer_port));
        let member = &self.members[i];
        let (client, peer) =
            (format!("https://127.0.0.1:{}", member.client_port), format!("https://127.0.0.1:{}", member.peer_port));
        let flags = [
            ("name", member.name.clone()),
            ("data-dir", self.data_dir(i).display().to_string()),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client),
            ("listen-peer-urls", peer.clone()),
            ("initial-advertise-peer-urls", peer),
            ("initial-cluster", list.collect::<Vec<_>>().join(",")),
            ("initial-cluster-state", if member.joins_existing { "existing" } else { "new" }.to_owned()),
            ("cert-file", pki("member.crt")),
            ("key-file", pki("member.key")),
            ("trusted-ca-file", pki("ca.crt")),
            ("peer-cert-file", pki("member.crt")),
            ("peer-key-file", pki("member.key")),
            ("peer-trusted-ca-file", pki("ca.crt")),
            ("listen-metrics-urls", format!("http://127.0.0.1:{}", member.metrics_port)),
        ];
        let mut command = Command::new(env!("CARGO_BIN_EXE_trireme-store"));
        command.args(flags.map(|(flag, value)| format!("--{flag}={value}"))).args(&self.flags);
        command.stdin(Stdio::null());
        command
    }

    /// Starts a member's process.
    pub(crate) fn spawn(&mut self, i: usize) {
        let log = File::options().create(true).append(true).open(self.dir.path().join(format!("log{i}"))).unwrap();
        let mut command = self.command(i);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.members[i].child = Some(command.spawn().unwrap());
    }

    /// Waits until a member serves linearizable reads.
    pub(crate) async fn wait_ready(&self, i: usize) {
        poll::until_some(&format!("member {i} serves"), TIMEOUT, async || self.client(i).read_index().await.ok())
            .await
            .unwrap();
    }

    pub(crate) fn kill(&mut self, i: usize) {
        let mut child = self.members[i].child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Suspends a member's process. Its connections stay open, but it does not respond.
    pub(crate) fn freeze(&self, i: usize) {
        self.signal(i, "STOP");
    }

    /// Resumes a suspended member.
    pub(crate) fn thaw(&self, i: usize) {
        self.signal(i, "CONT");
    }

    fn signal(&self, i: usize, signal: &str) {
        let id = self.members[i].child.as_ref().unwrap().id();
        let status = Command::new("sh").args(["-c", &format!("kill -{signal} {id}")]).status().unwrap();
        assert!(status.success(), "{status}");
    }

    /// Starts stopped members concurrently, and waits until each one serves.
    pub(crate) async fn restart(&mut self, members: &[usize]) {
        for i in members {
            self.spawn(*i);
        }
        for i in members {
            self.wait_ready(*i).await;
        }
    }

    /// Returns the leader among the running members.
    pub(crate) async fn leader(&self) -> usize {
        poll::until_some("a leader", TIMEOUT, async || {
            for (i, _) in self.members.iter().enumerate().filter(|(_, m)| m.child.is_some()) {
                if let Ok(status) = self.client(i).status().await
                    && status.leader != 0
                    && status.leader == status.header.unwrap().member_id
                {
                    return Some(i);
                }
            }
            None
        })
        .await
        .unwrap()
    }

    pub(crate) fn client(&self, i: usize) -> Client {
        self.client_with(i, true)
    }

    pub(crate) fn client_with(&self, i: usize, with_cert: bool) -> Client {
        let file = |name: &str| self.dir.path().join(name);
        let identity = with_cert.then(|| Identity::from_files(file("member.crt"), file("member.key")).unwrap());
        let config =
            tls::client_config(&CaBundle::from_file(file("ca.crt")).unwrap(), identity.as_ref(), tls::ALPN_H2).unwrap();
        let url = format!("https://127.0.0.1:{}", self.members[i].client_port);
        Client { channel: tls::channel(&url, Some(config), None).unwrap() }
    }

    /// Requests a path on a member's health and metrics port.
    pub(crate) async fn http_get(&self, i: usize, path: &str) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", self.members[i].metrics_port)).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            if let Some(mut child) = member.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        if std::thread::panicking() {
            for i in 0..self.members.len() {
                let log = std::fs::read_to_string(self.dir.path().join(format!("log{i}"))).unwrap_or_default();
                let tail: Vec<_> = log.lines().rev().take(40).collect();
                println!("--- log of member {i}");
                tail.iter().rev().for_each(|line| println!("{}", line.chars().take(300).collect::<String>()));
            }
        }
    }
}

/// A client of one member.
#[derive(Clone)]
pub(crate) struct Client {
    channel: Channel,
}

/// The end of the range of all keys with a prefix.
pub(crate) fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    end.into()
}

impl Client {
    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn watches(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    pub(crate) fn members(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    pub(crate) async fn read_index(&self) -> RpcResult<trireme_proto::store::v1::ReadIndexResponse> {
        let request = trireme_proto::store::v1::ReadIndexRequest {};
        Ok(StoreClient::new(self.channel.clone()).read_index(request).await?.into_inner())
    }

    pub(crate) async fn status(&self) -> RpcResult<pb::StatusResponse> {
        Ok(self.maintenance().status(pb::StatusRequest {}).await?.into_inner())
    }

    /// Downloads a snapshot from the Maintenance service.
    pub(crate) async fn snapshot(&self) -> Vec<u8> {
        let mut snapshot = Vec::new();
        let mut chunks = self.maintenance().snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
        while let Some(chunk) = chunks.message().await.unwrap() {
            snapshot.extend_from_slice(&chunk.blob);
        }
        snapshot
    }

    /// The hash of the data up to a revision.
    pub(crate) async fn hash(&self, revision: i64) -> RpcResult<u32> {
        Ok(self.maintenance().hash_kv(pb::HashKvRequest { revision }).await?.into_inner().hash)
    }

    /// Puts a value, and returns the revision.
    pub(crate) async fn put(&self, key: &str, value: impl Into<Bytes>) -> RpcResult<i64> {
        let request = pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
        Ok(self.kv().put(request).await?.into_inner().header.unwrap().revision)
    }

    pub(crate) async fn get(&self, key: &str) -> RpcResult<Option<trireme_proto::mvccpb::KeyValue>> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        Ok(self.kv().range(request).await?.into_inner().kvs.pop())
    }

    pub(crate) async fn list(&self, prefix: &str, serializable: bool) -> RpcResult<pb::RangeResponse> {
        let key = prefix.to_owned().into();
        let request = pb::RangeRequest { key, range_end: prefix_end(prefix), serializable, ..Default::default() };
        Ok(self.kv().range(request).await?.into_inner())
    }

    pub(crate) async fn compact(&self, revision: i64) -> RpcResult<()> {
        self.kv().compact(pb::CompactionRequest { revision, physical: true }).await.map(drop)
    }

    /// Sets a key if it has the expected revision. Returns the new revision, or `Err` on a mismatch.
    pub(crate) async fn compare_and_swap(
        &self,
        key: &str,
        expected: i64,
        value: String,
    ) -> RpcResult<Result<i64, i64>> {
        let compare = pb::Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: key.to_owned().into(),
            target_union: Some(TargetUnion::ModRevision(expected)),
            ..Default::default()
        };
        let put = pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
        let txn = pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        let response = self.kv().txn(txn).await?.into_inner();
        let revision = response.header.unwrap().revision;
        Ok(if response.succeeded { Ok(revision) } else { Err(revision) })
    }
}

pub(crate) fn shared<T>(value: T) -> Arc<tokio::sync::Mutex<T>> {
    Arc::new(tokio::sync::Mutex::new(value))
}
