//! The KV service: ranges, writes and compaction.
use std::pin::Pin;

use futures::Stream;
use prost::Message;
use tonic::{Request, Response, Status};
use trireme_proto::etcdserverpb::kv_server::Kv;
use trireme_proto::etcdserverpb::request_op::Request as OpRequest;
use trireme_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use trireme_proto::raft::v1::Reply;
use trireme_proto::raft::v1::command::Op;
use trireme_proto::raft::v1::reply::Answer;

use super::{Api, ETCD_MAX_MESSAGE_BYTES, MAX_REQUEST_BYTES};
use crate::error::{Error, Result};
use crate::mvcc::{self, RangeQuery, State};
use crate::quota;

/// Approximate size in bytes of one chunk of a streamed range.
const STREAM_CHUNK_BYTES: usize = 1 << 20;

impl Api {
    /// Proposes a write of `size` bytes, unless the data is larger than `limit`.
    async fn write(&self, op: Op, size: usize, limit: usize) -> Result<Reply> {
        if size > ETCD_MAX_MESSAGE_BYTES {
            return Err(Error::MessageTooLarge(size, ETCD_MAX_MESSAGE_BYTES));
        }
        if size > MAX_REQUEST_BYTES {
            return Err(Error::RequestTooLarge);
        }
        if self.node.view().state.size() > limit {
            return Err(Error::NoSpace);
        }
        self.node.propose(op).await
    }

    fn fill_header(&self, header: Option<ResponseHeader>) -> Option<ResponseHeader> {
        self.header(header.map_or(0, |h| h.revision))
    }

    async fn read_range(&self, request: &RangeRequest) -> Result<RangeResponse> {
        mvcc::check_range(request)?;
        let view = self.view(request.serializable).await?;
        let mut response = view.state.range(request, None)?;
        response.header = self.fill_header(response.header);
        Ok(response)
    }
}

fn unexpected_reply(_: Option<Answer>) -> Error {
    Error::Protocol("unexpected reply type for the command".into())
}

/// A read-only transaction is serializable if all of its reads are.
fn is_serializable(request: &TxnRequest) -> bool {
    let serializable = |op: &RequestOp| matches!(&op.request, Some(OpRequest::RequestRange(r)) if r.serializable);
    request.success.iter().chain(&request.failure).all(serializable)
}

#[tonic::async_trait]
impl Kv for Api {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        Ok(Response::new(self.read_range(&request.into_inner()).await?))
    }

    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        let request = request.into_inner();
        mvcc::check_range(&request)?;
        RangeQuery(&request).check_streamable().map_err(Error::Unsupported)?;
        let response = self.read_range(&request).await?;
        let chunks = split(response).into_iter().map(|chunk| Ok(RangeStreamResponse { range_response: Some(chunk) }));
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let request = request.into_inner();
        mvcc::check_put(&request)?;
        let size = request.encoded_len();
        match self.write(Op::Put(request), size, self.settings.quota).await?.answer {
            Some(Answer::Put(mut response)) => {
                response.header = self.fill_header(response.header);
                Ok(Response::new(response))
            }
            other => Err(unexpected_reply(other).into()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let request = request.into_inner();
        if request.key.is_empty() {
            return Err(Error::EmptyKey.into());
        }
        let size = request.encoded_len();
        match self.write(Op::DeleteRange(request), size, usize::MAX).await?.answer {
            Some(Answer::DeleteRange(mut response)) => {
                response.header = self.fill_header(response.header);
                Ok(Response::new(response))
            }
            other => Err(unexpected_reply(other).into()),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let limit = quota::limit(self.settings.quota, request.metadata());
        let request = request.into_inner();
        mvcc::check_txn(&request)?;
        let mut response = if mvcc::is_read_only(&request) {
            let view = self.view(is_serializable(&request)).await?;
            let mut state: State = view.state.clone();
            state.txn(&request)?.0
        } else {
            // A delete-only transaction must be accepted over quota, since it is how space is freed.
            let (size, limit) = (request.encoded_len(), if mvcc::has_put(&request) { limit } else { usize::MAX });
            match self.write(Op::Txn(request), size, limit).await?.answer {
                Some(Answer::Txn(response)) => response,
                other => return Err(unexpected_reply(other).into()),
            }
        };
        response.header = self.fill_header(response.header);
        Ok(Response::new(response))
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        let reply = self.node.propose(Op::Compact(request.into_inner())).await?;
        Ok(Response::new(CompactionResponse { header: self.header(reply.revision) }))
    }
}

/// Splits a range response into chunks. Only the last one carries the fields that describe the whole range.
fn split(response: RangeResponse) -> Vec<RangeResponse> {
    let mut chunks = vec![RangeResponse::default()];
    let mut bytes = 0;
    for kv in response.kvs {
        let size = kv.encoded_len();
        if bytes > 0 && bytes + size > STREAM_CHUNK_BYTES {
            chunks.push(RangeResponse::default());
            bytes = 0;
        }
        bytes += size;
        if let Some(chunk) = chunks.last_mut() {
            chunk.kvs.push(kv);
        }
    }
    if let Some(last) = chunks.last_mut() {
        (last.header, last.more, last.count) = (response.header, response.more, response.count);
    }
    chunks
}
