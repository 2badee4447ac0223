//! The Cluster service: lists and changes the members.
use futures::future::join_all;
use rand::RngExt as _;
use tonic::{Request, Response, Status};
use trireme_proto::etcdserverpb as pb;
use trireme_proto::etcdserverpb::cluster_server::Cluster;
use url::Url;

use super::Api;
use crate::config::format_url;
use crate::error::{Error, Result};
use crate::raft::{ClusterConfig, Member, MemberChange};

impl Api {
    async fn list_members(&self, config: &ClusterConfig) -> Vec<pb::Member> {
        join_all(config.members.iter().map(|(id, member)| self.describe_member(*id, member, config.is_learner(*id))))
            .await
    }

    async fn describe_member(&self, id: u64, recorded: &Member, is_learner: bool) -> pb::Member {
        // A member's client URLs may have changed since they were recorded.
        let member = self.node.fetch_member_info(id, recorded).await.unwrap_or_else(|_| recorded.clone());
        pb::Member { id, name: member.name, peer_ur_ls: member.peer_urls, client_ur_ls: member.client_urls, is_learner }
    }

    /// Applies a change, and lists the resulting members.
    async fn change(&self, change: MemberChange) -> Result<Vec<pb::Member>> {
        let config = self.node.change_members(change).await?;
        Ok(self.list_members(&config).await)
    }
}

/// Validates peer URLs, and normalizes them like those of `--initial-cluster`.
fn normalize_peer_urls(urls: &[String]) -> Result<Vec<String>> {
    let normalize = |text: &String| {
        let url = Url::parse(text).ok()?;
        let is_origin = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        (matches!(url.scheme(), "http" | "https") && is_origin).then(|| format_url(&url))
    };
    let urls: Option<Vec<String>> = urls.iter().map(normalize).collect();
    let mut urls = urls.filter(|urls| !urls.is_empty()).ok_or(Error::MemberBadUrls)?;
    urls.sort();
    Ok(urls)
}

// Like etcd's, the headers of this service have no revision.
#[tonic::async_trait]
impl Cluster for Api {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let request = request.into_inner();
        // Random, so that a replacement at the same URLs is never mistaken for its predecessor.
        let id = rand::rng().random_range(1..=u64::MAX);
        let change =
            MemberChange::Add { id, peer_urls: normalize_peer_urls(&request.peer_ur_ls)?, learner: request.is_learner };
        let members = self.change(change).await?;
        let member = members.iter().find(|member| member.id == id).cloned();
        Ok(Response::new(pb::MemberAddResponse { header: self.header(0), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let members = self.change(MemberChange::Remove(request.into_inner().id)).await?;
        Ok(Response::new(pb::MemberRemoveResponse { header: self.header(0), members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let request = request.into_inner();
        // Like etcd, report an unknown member before malformed URLs.
        let is_known = self.node.cluster_config().members.contains_key(&request.id);
        let peer_urls = normalize_peer_urls(&request.peer_ur_ls)
            .map_err(|error| if is_known { error } else { Error::MemberNotFound })?;
        let members = self.change(MemberChange::Update { id: request.id, peer_urls }).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header: self.header(0), members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        if request.into_inner().linearizable {
            self.node.read_index().await?;
        }
        let members = self.list_members(&self.node.cluster_config()).await;
        Ok(Response::new(pb::MemberListResponse { header: self.header(0), members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let members = self.change(MemberChange::Promote(request.into_inner().id)).await?;
        Ok(Response::new(pb::MemberPromoteResponse { header: self.header(0), members }))
    }
}
