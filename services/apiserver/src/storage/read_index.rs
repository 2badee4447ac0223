//! Fetches the revision that a linearizable read must observe.
//!
//! One actor has one request in flight at a time. A reader joins the next request and never the current one, whose
//! result might predate the read.

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use trireme_proto::etcdserverpb::RangeRequest;

use super::client::{self, Client};
use crate::error::Error;

/// The maximum number of waiting readers.
const MAX_WAITING: usize = 10_000;

type Reply = oneshot::Sender<Result<i64, String>>;

/// A handle to the actor.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    requests: mpsc::Sender<(Instant, Reply)>,
    latest: watch::Receiver<i64>,
}

// === impl ReadIndex ===

impl ReadIndex {
    /// Returns the handle and the actor's loop, which the caller must run.
    pub(crate) fn new(client: Client) -> (Self, impl Future<Output = ()> + Send) {
        let (requests, receiver) = mpsc::channel(MAX_WAITING);
        let (latest_tx, latest) = watch::channel(0);
        (Self { requests, latest }, run(client, receiver, latest_tx))
    }

    /// The latest revision returned to a reader.
    pub(crate) fn latest(&self) -> watch::Receiver<i64> {
        self.latest.clone()
    }

    /// Returns the store's revision at some point after this call.
    pub(crate) async fn get(&self, deadline: Instant) -> Result<i64, Error> {
        let (reply, response) = oneshot::channel();
        self.requests.send((deadline, reply)).await.map_err(|_| Error::Stopped("the read index"))?;
        match tokio::time::timeout_at(deadline, response).await {
            Ok(Ok(Ok(revision))) => Ok(revision),
            Ok(Ok(Err(reason))) => Err(Error::StoreTimeout(reason)),
            Ok(Err(_)) => Err(Error::Stopped("the read index")),
            Err(_) => Err(Error::StoreTimeout("no read index".to_owned())),
        }
    }
}

async fn run(client: Client, mut receiver: mpsc::Receiver<(Instant, Reply)>, latest_tx: watch::Sender<i64>) {
    let mut waiting = Vec::new();
    // A stock etcd has no such service; a linearizable Range returns the same information.
    let mut is_trireme = true;
    while receiver.recv_many(&mut waiting, MAX_WAITING).await > 0 {
        // Use the latest deadline. Each reader still times out at its own.
        let Some(deadline) = waiting.iter().map(|(deadline, _)| *deadline).max() else { continue };
        let response = fetch(&client, &mut is_trireme, deadline).await.map_err(|error| error.to_string());
        if let Ok(revision) = &response {
            latest_tx.send_if_modified(|latest| {
                let is_newer = *revision > *latest;
                *latest = (*latest).max(*revision);
                is_newer
            });
        }
        for (_, reply) in waiting.drain(..) {
            let _ = reply.send(response.clone());
        }
    }
}

async fn fetch(client: &Client, is_trireme: &mut bool, deadline: Instant) -> Result<i64, Error> {
    if *is_trireme {
        match client.read_index(deadline).await? {
            Some(index) => return Ok(index.revision),
            None => *is_trireme = false,
        }
    }
    let key = Bytes::from_static(super::compactor::KEY.as_bytes());
    let request = RangeRequest { key, count_only: true, ..RangeRequest::default() };
    client.range(request, deadline).await.map(|response| client::revision(&response))
}
