//! Changes the store's members, with the operator's certificate.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use rustls::{CertificateError, ClientConfig};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::Channel;
use trireme_machine::state::StateDir;
use trireme_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest, MemberUpdateRequest, StatusRequest,
    StatusResponse, cluster_client::ClusterClient, maintenance_client::MaintenanceClient,
};
use trireme_service::tls::{self, CaBundle, Identity};

/// Longer than the store's own request timeout, so that its error is the one reported.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a change waits for another that is in progress.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a member may be away before it is reported.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to one member.
pub struct Store {
    channel: Channel,
    tls: Arc<ClientConfig>,
    port: u16,
}

impl Store {
    pub(crate) fn connect(pki: &Path, address: SocketAddrV4) -> anyhow::Result<Self> {
        let identity = Identity::from_files(pki.join("operator.crt"), pki.join("operator.key"))?;
        let tls = tls::client_config(&CaBundle::from_file(pki.join("store-ca.crt"))?, Some(&identity), tls::ALPN_H2)?;
        Self::with_tls(tls, address)
    }

    fn with_tls(tls: Arc<ClientConfig>, address: SocketAddrV4) -> anyhow::Result<Self> {
        let channel = tls::channel(&format!("https://{address}"), Some(tls.clone()), None)?;
        Ok(Self { channel, tls, port: address.port() })
    }

    /// Connects to the member of the machine at `address`. All machines use this one's port.
    pub fn of_machine(state: &StateDir, address: Ipv4Addr) -> anyhow::Result<Self> {
        Self::connect(&state.pki_dir(), SocketAddrV4::new(address, state.port("store")?))
    }

    /// The members. It fails without a quorum.
    pub async fn members(&self) -> anyhow::Result<Vec<Member>> {
        let request = MemberListRequest { linearizable: true };
        Ok(call(self.cluster().member_list(request))
            .await
            .context("the store has no quorum, or is unreachable; `trireme status` says what to do")?
            .members)
    }

    /// The members as this one last knew them. It needs no quorum.
    pub(crate) async fn known_members(&self) -> anyhow::Result<Vec<Member>> {
        Ok(call(self.cluster().member_list(MemberListRequest { linearizable: false })).await?.members)
    }

    /// The status of the member at `address`, if it responds.
    pub(crate) async fn status_of(&self, address: Ipv4Addr) -> Option<StatusResponse> {
        let other = Self::with_tls(self.tls.clone(), SocketAddrV4::new(address, self.port)).ok()?;
        tokio::time::timeout(STATUS_TIMEOUT, other.status()).await.ok()?.ok()
    }

    /// Whether the member at `address` has a certificate that this machine's CA did not sign.
    pub(crate) async fn has_other_keys(&self, address: Ipv4Addr) -> bool {
        use CertificateError::{BadSignature, UnknownIssuer};
        let connector = TlsConnector::from(self.tls.clone());
        let connect =
            async { connector.connect(address.into(), TcpStream::connect((address, self.port)).await?).await };
        let Ok(Err(error)) = tokio::time::timeout(STATUS_TIMEOUT, connect).await else { return false };
        let error = error.get_ref().and_then(|inner| inner.downcast_ref());
        matches!(error, Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)))
    }

    /// Names a member that has run before and does not respond, since the store accepts few changes without it.
    async fn find_silent_member(&self, except: Option<u64>) -> Option<String> {
        let members = self.known_members().await.ok()?;
        for member in members.iter().filter(|member| !member.name.is_empty() && Some(member.id) != except) {
            if let Some(address) = address_of(member)
                && self.status_of(address).await.and_then(|it| it.header).is_none_or(|it| it.member_id != member.id)
            {
                return Some(format!(
                    "the machine at {address} does not respond; start it, or run `trireme remove {address}` first if it is \
                     lost for good"
                ));
            }
        }
        None
    }

    /// Adds a member. It is a learner until it has caught up, and then promotes itself.
    pub(crate) async fn add(&self, peer_url: &str) -> anyhow::Result<()> {
        let request = MemberAddRequest { peer_ur_ls: vec![peer_url.to_owned()], is_learner: false };
        let started = Instant::now();
        loop {
            let Err(error) = call(self.cluster().member_add(request.clone())).await else { return Ok(()) };
            ensure!(is_busy(&error.to_string()), "the store refused a new member: {error}");
            // Otherwise another machine is joining, or has only just joined.
            if started.elapsed() > RESTART_TIMEOUT
                && let Some(advice) = self.find_silent_member(None).await
            {
                bail!("the store accepts no new member while {advice}");
            }
            ensure!(
                started.elapsed() < CHANGE_TIMEOUT,
                "another machine has not finished joining; `trireme status` on the control plane names it, and `trireme \
                 remove` takes it out if it never will"
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    pub(crate) async fn set_peer_url(&self, id: u64, peer_url: String) -> anyhow::Result<()> {
        let request = MemberUpdateRequest { id, peer_ur_ls: vec![peer_url] };
        call(self.cluster().member_update(request)).await.map(drop).context("failed to change the store's peer URL")
    }

    pub(crate) async fn remove(&self, id: u64) -> anyhow::Result<()> {
        let Err(error) = call(self.cluster().member_remove(MemberRemoveRequest { id })).await else { return Ok(()) };
        match self.find_silent_member(Some(id)).await {
            Some(advice) if is_busy(&error.to_string()) => {
                bail!("the other machines would have no quorum, because {advice}")
            }
            _ => Err(error.context("failed to remove the store member")),
        }
    }

    /// Whether this member does not count towards the quorum yet.
    pub(crate) async fn is_learner(&self) -> anyhow::Result<bool> {
        Ok(self.status().await?.is_learner)
    }

    async fn status(&self) -> anyhow::Result<StatusResponse> {
        call(MaintenanceClient::new(self.channel.clone()).status(StatusRequest {})).await
    }

    fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }
}

fn is_busy(message: &str) -> bool {
    ["too many learner", "unhealthy cluster", "not enough started members"].iter().any(|text| message.contains(text))
}

async fn call<T>(response: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> anyhow::Result<T> {
    let response = tokio::time::timeout(TIMEOUT, response).await.context("no response")?;
    response.map(tonic::Response::into_inner).map_err(|status| anyhow!("{}", status.message()))
}

/// The address of a member's machine.
pub(crate) fn address_of(member: &Member) -> Option<Ipv4Addr> {
    Some(*member.peer_ur_ls.first()?.strip_prefix("https://")?.parse::<SocketAddrV4>().ok()?.ip())
}
