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
use trireme_proto::mvccpb::KeyValue;
use trireme_proto::raft::v1::Reply;
use trireme_proto::raft::v1::command::Op;
use trireme_proto::raft::v1::reply::Answer;
use trireme_proto::store::v1::QUOTA_METADATA;

use super::{Api, ETCD_MAX_MESSAGE_BYTES, MAX_REQUEST_BYTES};
use crate::error::{Error, Result};
use crate::mvcc::{self, RangeQuery, State};
use crate::{quota, trim};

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

    /// Runs a transaction. `exemption` may let it exceed the quota.
    pub(super) async fn run_txn(&self, request: TxnRequest, exemption: &str) -> Result<TxnResponse> {
        mvcc::check_txn(&request)?;

        let mut response = if mvcc::is_read_only(&request) {
            // A transaction that only reads needs no log entry. It runs on a cheap copy of this member's state, which
            // is first brought up to date unless the client accepts a stale one.
            let view = self.view(is_serializable(&request)).await?;
            let mut state: State = view.state.clone();
            let (response, _no_changes) = state.txn(&request)?;
            response
        } else {
            // A delete-only transaction must be accepted over quota, since it is how space is freed.
            let limit = if mvcc::has_put(&request) { quota::limit(self.settings.quota, exemption) } else { usize::MAX };

            // A write goes through Raft, and its comparisons are evaluated when the committed entry is applied.
            let size = request.encoded_len();
            match self.write(Op::Txn(request), size, limit).await?.answer {
                Some(Answer::Txn(response)) => response,
                other => return Err(unexpected_reply(other)),
            }
        };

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
        let request = request.into_inner();
        mvcc::check_range(&request)?;
        let mut response = self.view(request.serializable).await?.state.range(&request, None)?;
        response.header = self.fill_header(response.header);
        Ok(Response::new(response))
    }

    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        let request = request.into_inner();
        mvcc::check_range(&request)?;
        RangeQuery(&request).check_streamable().map_err(Error::Unsupported)?;
        let (mut totals, versions) = self.view(request.serializable).await?.state.select(&request, None)?;
        totals.header = self.fill_header(totals.header);
        let kvs = versions.into_iter().map(move |version| RangeQuery(&request).to_key_value(&version));
        let chunks = split(kvs, totals).map(|chunk| Ok(RangeStreamResponse { range_response: Some(chunk) }));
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
        let (metadata, _, request) = request.into_parts();
        let exemption = metadata.get(QUOTA_METADATA).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Ok(Response::new(self.run_txn(request, exemption).await?))
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        let request = request.into_inner();
        let reply = self.node.propose(Op::Compact(request)).await?;
        if request.physical {
            trim::finish(&self.node).await?;
        }
        Ok(Response::new(CompactionResponse { header: self.header(reply.revision) }))
    }
}

/// Splits a range into chunks, reading `kvs` only as far as needed. The last chunk carries the fields of `totals`.
fn split(kvs: impl Iterator<Item = KeyValue>, totals: RangeResponse) -> impl Iterator<Item = RangeResponse> {
    let (mut kvs, mut totals) = (kvs.peekable(), Some(totals));
    std::iter::from_fn(move || {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while let Some(kv) = kvs.next_if(|kv| bytes == 0 || bytes + kv.encoded_len() <= STREAM_CHUNK_BYTES) {
            bytes += kv.encoded_len();
            chunk.push(kv);
        }
        let rest = if kvs.peek().is_some() { RangeResponse::default() } else { totals.take()? };
        Some(RangeResponse { kvs: chunk, ..rest })
    })
}
