//! The service through which API servers query this member's actors.
use tonic::{Request, Response, Status};
use trireme_proto::trireme::actors::v1::actors_server::Actors;
use trireme_proto::trireme::actors::v1::{QueryRequest, QueryResponse};
use trireme_service::actor::report::Query;

use super::Api;

#[tonic::async_trait]
impl Actors for Api {
    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<QueryResponse>, Status> {
        let query = Query::parse(&request.get_ref().query);
        let replica =
            serde_json::to_vec(&query.execute().await).map_err(|error| Status::internal(error.to_string()))?;
        let response = QueryResponse { replica: replica.into() };
        Ok(Response::new(response))
    }
}
