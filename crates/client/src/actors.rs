//! Responds to the API server's queries about this process's actors.
//!
//! The process opens the stream, because the API server can reach few processes and knows the address of fewer. The
//! stream carries nothing until a user asks.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use trireme_service::Backoff;
use trireme_service::actor::report::{Query, STREAM_PATH};

use crate::transport::json_lines::Lines;
use crate::{Client, Error, Tasks};

const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The delay after an API server has refused the stream, as Kubernetes' does.
const REFUSED_DELAY: Duration = Duration::from_secs(60);
/// How long a shutdown waits for the API server to see the end of the stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Makes this process's actors visible to `trireme actors` and the console. Call it for one client per process.
    pub fn report_actors(&self, tasks: &Tasks) {
        let Some(process) = Query::for_this_process() else { return };
        let path = format!("{STREAM_PATH}?{}", process.encode());
        tasks.spawn_to_completion("report actors", stay_connected(self.clone(), path, tasks.token().clone()));
    }
}

async fn stay_connected(client: Client, path: String, shutdown: CancellationToken) {
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    let mut was_refused = false;
    while !shutdown.is_cancelled() {
        let started = Instant::now();
        let result = serve_stream(&client, &path, &shutdown).await;
        if started.elapsed() > MAX_BACKOFF {
            backoff.reset();
        }
        if let Err(error) = &result {
            tracing::debug!(%error, "the stream of queries about actors failed");
        }

        // A new cluster refuses the stream only until its roles exist, so the first refusal is retried sooner.
        let is_refused = result.is_err_and(|error| error.is_forbidden() || error.is_not_found());
        let delay = match (is_refused, was_refused) {
            (true, true) => REFUSED_DELAY,
            (true, false) => MAX_BACKOFF,
            (false, _) => backoff.next_delay(),
        };
        was_refused = is_refused;
        shutdown.run_until_cancelled(sleep(delay)).await;
    }
}

async fn serve_stream(client: &Client, path: &str, shutdown: &CancellationToken) -> Result<(), Error> {
    let (responses, outgoing) = mpsc::channel::<Bytes>(1);
    let body = StreamBody::new(ReceiverStream::new(outgoing).map(|line| Ok::<_, std::io::Error>(Frame::data(line))));
    let opening = client.rest().post_stream(path, body.boxed_unsync());
    let Some(opened) = shutdown.run_until_cancelled(opening).await else { return Ok(()) };
    let mut queries = opened?;
    if let Some(result) = shutdown.run_until_cancelled(respond(&mut queries, responses)).await {
        return result;
    }

    // The request's body has now ended, from which the API server learns that this replica has left and is not lost.
    let _ = timeout(CLOSE_TIMEOUT, queries.collect()).await;
    Ok(())
}

/// Sends one line for each line that it receives, until the API server ends the stream.
async fn respond(queries: &mut Incoming, responses: mpsc::Sender<Bytes>) -> Result<(), Error> {
    let mut lines = Lines::default();
    while let Some(frame) = queries.frame().await {
        if let Some(chunk) = frame.map_err(Error::disconnected)?.data_ref() {
            lines.push(chunk);
        }
        while let Some(line) = lines.next() {
            let query = Query::parse(&String::from_utf8_lossy(&line));
            let mut response = serde_json::to_vec(&query.execute().await).map_err(|e| Error::encode("actors", e))?;
            response.push(b'\n');
            if responses.send(response.into()).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}
