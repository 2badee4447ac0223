//! Determines a member's identity at startup: from its data directory, its flags or the cluster that it joins.
use std::sync::Arc;

use crate::config::{Cluster, Config};
use crate::data_dir::{DataDir, Identity};
use crate::error::{Error, Result};
use crate::raft;

/// Returns the member's identity, and records it at the first start.
pub(crate) async fn load_or_init_identity(
    config: &Config,
    cluster: &Cluster,
    dir: &DataDir,
    tls: Option<Arc<rustls::ClientConfig>>,
) -> Result<Identity> {
    let from_flags = Identity { cluster_id: cluster.id, member_id: cluster.local_id };
    if let Some((stored, name)) = dir.identity()? {
        let reason = match name {
            _ if stored == from_flags => return Ok(stored),
            Some(name) if name != config.name => format!("the directory belongs to another member, {name}"),
            _ if config.joins_existing() => return Ok(stored),
            _ => "the directory belongs to another member or cluster: the flags for peer URLs, initial cluster and token \
                  must not change. After a membership change, add --initial-cluster-state=existing"
                .to_owned(),
        };
        return Err(Error::invalid_data(&dir.member_file(), reason));
    }
    let identity = match config.joins_existing() {
        false => from_flags,
        true if dir.has_seed() => {
            return Err(Error::Config(
                "a restored member starts a new cluster: use --initial-cluster-state=new".into(),
            ));
        }
        true => raft::discover(cluster.local_id, &cluster.members, tls).await?,
    };
    dir.initialize(identity, &config.name)?;
    Ok(identity)
}
