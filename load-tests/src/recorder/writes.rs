//! Write throughput of two clusters, one with a recorder. Their trials are interleaved, so that other load on the
//! machine affects both equally.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::try_join_all;
use http::{Method, Request};
use kube::Client;
use serde_json::json;
use trireme_testkit::Cluster;

use super::{Options, history, median};
use crate::cpu;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const VALUE_BYTES: usize = 1024;
/// Lets the recorder finish a trial's work, so that its CPU time is attributed to that trial.
const SETTLE_TIME: Duration = Duration::from_millis(2500);

struct Trial {
    writes: f64,
    seconds: f64,
    cpu_seconds: f64,
}

/// `clusters` are the one without a recorder and the one with it.
pub(super) async fn measure(options: &Options, clusters: [Cluster; 2]) -> anyhow::Result<()> {
    let clients = [crate::client(&clusters[0]).await?, crate::client(&clusters[1]).await?];
    let mut trials = [Vec::new(), Vec::new()];
    // Round 0 warms up.
    for round in 0..=options.rounds {
        for index in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let trial = run_trial(options, &clusters[index], &clients[index]).await?;
            trials[index].extend((round > 0).then_some(trial));
        }
        // A recorder that fell behind would look cheap.
        let history = history(&clients[1], "load-0").await?;
        ensure!(history["recordedUntil"].is_null() && history["gaps"] == json!([]), "the recorder did not keep up");
    }
    println!("| recorder | writes/s | relative, median of {} | CPU per write |", options.rounds);
    println!("|---|---|---|---|");
    for (name, results) in ["without", "with"].into_iter().zip(&trials) {
        let sum = |field: fn(&Trial) -> f64| results.iter().map(field).sum::<f64>();
        let pairs = results.iter().zip(&trials[0]);
        let relative = median(
            pairs
                .map(|(trial, baseline)| (trial.writes / trial.seconds) / (baseline.writes / baseline.seconds))
                .collect(),
        );
        let writes = sum(|trial| trial.writes);
        let (rate, cpu) = (writes / sum(|trial| trial.seconds), sum(|trial| trial.cpu_seconds) / writes * 1e6);
        println!("| {name} | {rate:.0} | {relative:.3} | {cpu:.0} µs |");
    }
    Ok(())
}

async fn run_trial(options: &Options, cluster: &Cluster, client: &Client) -> anyhow::Result<Trial> {
    let pids = cluster.processes()?.iter().map(|name| cluster.pid(name)).collect::<anyhow::Result<Vec<_>>>()?;
    let (start, cpu_before) = (Instant::now(), cpu::process_seconds(&pids)?);
    let end = start + Duration::from_secs(options.seconds);
    let writes: u32 =
        try_join_all((0..options.clients).map(|index| write(client, index, end))).await?.into_iter().sum();
    let seconds = start.elapsed().as_secs_f64();
    tokio::time::sleep(SETTLE_TIME).await;
    Ok(Trial { writes: writes.into(), seconds, cpu_seconds: cpu::process_seconds(&pids)? - cpu_before })
}

/// Creates, updates and deletes a ConfigMap until `end`. Returns the number of writes.
pub(super) async fn write(client: &Client, index: usize, end: Instant) -> anyhow::Result<u32> {
    let name = format!("load-{index}");
    let object_path = format!("{CONFIG_MAPS}/{name}");
    let object =
        |fill: &str| json!({"metadata": {"name": name}, "data": {"key": fill.repeat(VALUE_BYTES)}}).to_string();
    let requests = [
        (Method::POST, CONFIG_MAPS, object("a")),
        (Method::PUT, &object_path, object("b")),
        (Method::DELETE, &object_path, String::new()),
    ];
    let mut writes = 0;
    while Instant::now() < end {
        for (method, path, body) in &requests {
            let request = Request::builder().method(method).uri(*path).header("content-type", "application/json");
            client.request_text(request.body(body.clone().into_bytes())?).await?;
            writes += 1;
        }
    }
    Ok(writes)
}
