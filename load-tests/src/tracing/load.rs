//! An administrator's requests that create, read, update and delete objects.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::try_join_all;
use http::{Method, Request};
use kube::Client;
use serde_json::json;

/// The number of concurrent clients.
const CLIENTS: usize = 8;
/// The number of objects that each client creates per trial.
const OBJECTS_PER_CLIENT: usize = 60;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(crate) struct Load {
    client: Client,
    traces: AtomicUsize,
}

impl Load {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, traces: AtomicUsize::new(0) }
    }

    /// Runs one trial, sampling `per_mille` of every thousand traces. Returns the number of requests.
    pub(crate) async fn run(&self, per_mille: usize) -> anyhow::Result<usize> {
        let clients = (0..CLIENTS).map(|client| async move {
            let mut requests = 0;
            for _ in 0..OBJECTS_PER_CLIENT {
                requests += self.lifecycle(client, per_mille).await?;
            }
            anyhow::Ok(requests)
        });
        Ok(try_join_all(clients).await?.into_iter().sum())
    }

    /// Takes one object from creation to deletion, in one trace.
    async fn lifecycle(&self, client: usize, per_mille: usize) -> anyhow::Result<usize> {
        let trace = self.traces.fetch_add(1, Ordering::Relaxed) + 1;
        // Spread evenly: 10 in a thousand means every hundredth.
        let is_sampled = trace * per_mille / 1000 != (trace - 1) * per_mille / 1000;
        let traceparent = format!("00-{trace:032x}-{trace:016x}-{:02x}", u8::from(is_sampled));
        let name = format!("load-{client}");
        let object_path = format!("{CONFIG_MAPS}/{name}");
        let object = |value: &str| json!({"metadata": {"name": name}, "data": {"key": value}}).to_string();
        let requests = [
            (Method::POST, CONFIG_MAPS, object("one")),
            (Method::GET, &object_path, String::new()),
            (Method::PUT, &object_path, object("two")),
            (Method::GET, &object_path, String::new()),
            (Method::DELETE, &object_path, String::new()),
        ];
        let count = requests.len();
        for (method, path, body) in requests {
            let request = Request::builder().method(method).uri(path).header("traceparent", &traceparent);
            let request = request.header("content-type", "application/json").body(body.into_bytes())?;
            self.client.request_text(request).await?;
        }
        Ok(count)
    }
}
