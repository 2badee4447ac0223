//! The Trireme-specific service.
use tonic::{Request, Response, Status};
use trireme_proto::store::v1::store_server::Store;
use trireme_proto::store::v1::{ReadIndexRequest, ReadIndexResponse};

use super::Api;
use crate::error::Result;

impl Api {
    /// Waits until this member has applied everything that is committed, and returns its position.
    pub(super) async fn current_index(&self) -> Result<ReadIndexResponse> {
        let (raft_index, _) = self.node.read_index().await?;
        let view = self.node.view();
        Ok(ReadIndexResponse {
            revision: view.state.revision,
            raft_index,
            term: self.node.cluster_status().term,
            cluster_id: self.node.cluster_id(),
            incarnation: view.state.incarnation.to_string(),
        })
    }
}

#[tonic::async_trait]
impl Store for Api {
    async fn read_index(&self, _request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        Ok(Response::new(self.current_index().await?))
    }
}
