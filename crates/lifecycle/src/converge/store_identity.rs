//! The flags that the store derives its cluster and member IDs from. They are recorded once, in `store.json`, because
//! the cluster's ID and ports change when its state directory is moved or copied.

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trireme_cluster::store_port_name;
use trireme_machine::state::{self, LocalCluster, StateDir};

/// The store's bootstrap flags.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoreIdentity {
    /// `--initial-cluster-token`.
    pub(super) token: String,
    /// The advertised peer URL of each member, in order.
    pub(super) peer_urls: Vec<String>,
    /// Whether the members have ever had data. Earlier versions did not record it.
    pub(super) had_data: Option<bool>,
}

/// The part of a store's `member` file that is needed to check a token.
#[derive(Deserialize)]
struct Member {
    member_id: u64,
}

impl StoreIdentity {
    /// Reads the recorded identity, or records the one that follows from the cluster's ports and data.
    pub(super) fn open(state: &StateDir, cluster: &LocalCluster) -> anyhow::Result<Self> {
        let file = file(state);
        if let Some(recorded) = state::read_json(&file)? {
            return Ok(recorded);
        }
        let ports = state.ports()?;
        let url = |n| ports.get(&store_port_name("store-peer", n)).map(|port| format!("https://127.0.0.1:{port}"));
        let peer_urls: Option<Vec<_>> = (1..=cluster.store_members).map(url).collect();
        let peer_urls = peer_urls.context("ports.json lacks a peer port of the store")?;
        let mut token = format!("trireme-{}", cluster.id);
        let member = |n| store_member_id(&state.data_dir(&format!("store-{n}")));
        if let Some((url, id)) = peer_urls.iter().zip(1..).find_map(|(url, n)| Some((url, member(n)?)))
            && member_id(url, &token) != id
        {
            trireme_machine::notices::report("recovering the store's cluster token from its data");
            // If none matches, the token was specified with --set, which also overrides this one.
            token = recover_token(url, id).unwrap_or(token);
        }
        let identity = Self { token, peer_urls, had_data: Some(false) };
        state::write_json(&file, &identity)?;
        Ok(identity)
    }

    pub(super) fn had_data(state: &StateDir) -> anyhow::Result<Option<bool>> {
        Ok(state::read_json::<Self>(&file(state))?.and_then(|identity| identity.had_data))
    }

    pub(super) fn record_data(state: &StateDir) -> anyhow::Result<()> {
        match state::read_json::<Self>(&file(state))? {
            Some(identity) if identity.had_data != Some(true) => {
                state::write_json(&file(state), &Self { had_data: Some(true), ..identity })
            }
            _ => Ok(()),
        }
    }
}

/// The ID in a member's data directory. A damaged file is left for the store to report.
pub(crate) fn store_member_id(data: &std::path::Path) -> Option<u64> {
    Some(state::read_json::<Member>(&data.join("member")).ok()??.member_id)
}

/// Gives the store a new cluster token, and with it a new identity at its next first start.
pub fn renew_store_token(state: &StateDir, cluster: &LocalCluster) -> anyhow::Result<()> {
    let token = format!("trireme-{:016x}", rand::random::<u64>());
    state::write_json(&file(state), &StoreIdentity { token, ..StoreIdentity::open(state, cluster)? })
}

fn file(state: &StateDir) -> std::path::PathBuf {
    state.root().join("store.json")
}

/// The member ID as the store's data format 1 defines it.
fn member_id(peer_url: &str, token: &str) -> u64 {
    let digest = Sha256::digest(format!("{peer_url}\0{token}\0"));
    digest.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Earlier versions derived the token from the directory's path and overwrote their only record of it after a move. It
/// has 24 bits, few enough to try them all.
fn recover_token(peer_url: &str, id: u64) -> Option<String> {
    (0..1u32 << 24).map(|n| format!("trireme-{n:06x}")).find(|token| member_id(peer_url, token) == id)
}
