//! Changes the store's members, with the operator's certificate.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use tonic::transport::Channel;
use trireme_machine::state::StateDir;
use trireme_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest, MemberUpdateRequest, StatusRequest,
    cluster_client::ClusterClient, maintenance_client::MaintenanceClient,
};
use trireme_service::tls::{self, CaBundle, Identity};

/// Longer than the store's own request timeout, so that its error is the one reported.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a change waits for another that is in progress.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to one member.
pub(crate) struct Store(Channel);

impl Store {
    pub(crate) fn connect(pki: &Path, address: SocketAddrV4) -> anyhow::Result<Self> {
        let identity = Identity::from_files(pki.join("operator.crt"), pki.join("operator.key"))?;
        let tls = tls::client_config(&CaBundle::from_file(pki.join("store-ca.crt"))?, Some(&identity), tls::ALPN_H2)?;
        Ok(Self(tls::channel(&format!("https://{address}"), Some(tls), None)?))
    }

    /// Connects to the member of the machine at `address`. All machines use this one's port.
    pub(crate) fn of_machine(state: &StateDir, address: Ipv4Addr) -> anyhow::Result<Self> {
        Self::connect(&state.pki_dir(), SocketAddrV4::new(address, state.port("store")?))
    }

    /// The members. It fails without a quorum.
    pub(crate) async fn members(&self) -> anyhow::Result<Vec<Member>> {
        let request = MemberListRequest { linearizable: true };
        Ok(call(self.cluster().member_list(request))
            .await
            .context("the store has no quorum, or is unreachable")?
            .members)
    }

    /// Adds a member. It is a learner until it has caught up, and then promotes itself.
    pub(crate) async fn add(&self, peer_url: &str) -> anyhow::Result<()> {
        let (request, started) =
            (MemberAddRequest { peer_ur_ls: vec![peer_url.to_owned()], is_learner: false }, Instant::now());
        loop {
            match call(self.cluster().member_add(request.clone())).await {
                // Another machine is joining, or has only just joined.
                Err(error) if started.elapsed() < CHANGE_TIMEOUT && is_busy(&error.to_string()) => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                result => return result.map(drop).context("the store refused a new member"),
            }
        }
    }

    pub(crate) async fn set_peer_url(&self, id: u64, peer_url: String) -> anyhow::Result<()> {
        let request = MemberUpdateRequest { id, peer_ur_ls: vec![peer_url] };
        call(self.cluster().member_update(request)).await.map(drop).context("failed to change the store's peer URL")
    }

    pub(crate) async fn remove(&self, id: u64) -> anyhow::Result<()> {
        call(self.cluster().member_remove(MemberRemoveRequest { id }))
            .await
            .map(drop)
            .context("failed to remove the store member")
    }

    /// Whether this member does not count towards the quorum yet.
    pub(crate) async fn is_learner(&self) -> anyhow::Result<bool> {
        Ok(call(MaintenanceClient::new(self.0.clone()).status(StatusRequest {})).await?.is_learner)
    }

    fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.0.clone())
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
