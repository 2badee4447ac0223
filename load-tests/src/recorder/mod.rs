//! The recorder's overhead on the API server, and how its queries scale with the database. Both use SQLite.

mod queries;
mod writes;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::try_join_all;
use http::Request;
use kube::Client;
use serde_json::Value;
use trireme_testkit::{Cluster, Options as ClusterOptions};

/// Options of the recorder benchmark.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of write rounds for each of the two clusters.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of a round, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Concurrent writers.
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Rows for the second measurement of queries. The first has a tenth of them.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(i64).range(1000..))]
    rows: i64,
}

/// Prints both tables.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let with_recorder = || Cluster::up(ClusterOptions::new("--only store,apiserver,recorder"));
    writes::measure(options, [Cluster::up(ClusterOptions::new("--only store,apiserver"))?, with_recorder()?]).await?;
    println!();
    queries::measure(options.rows, &with_recorder()?).await
}

/// Writes ConfigMaps, and reads the history of one. See [`crate::training`].
pub(crate) async fn train(client: &Client) -> anyhow::Result<()> {
    const CLIENTS: usize = 8;
    let end = Instant::now() + Duration::from_secs(8);
    try_join_all((0..CLIENTS).map(|index| writes::write(client, index, end))).await?;
    history(client, "load-0").await.map(drop)
}

/// The history of a ConfigMap in the default namespace.
async fn history(client: &Client, name: &str) -> anyhow::Result<Value> {
    let path = format!("/apis/history.trireme.dev/v1/namespaces/default/histories/configmaps:{name}");
    client.request(Request::get(path).body(Vec::new())?).await.context("history")
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
