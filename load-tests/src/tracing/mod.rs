//! The overhead of tracing on an API server and its store: requests per second and CPU time per request, with 0%, 1%
//! and 100% of traces sampled.
//!
//! The three rates are interleaved in one run against the same processes, so that other load on the machine affects
//! them equally. The client sets the sampled flag in its `traceparent`, which the API server honors for an
//! administrator. From there on, every service behaves as it would with `--trace-sampling`.

mod load;
mod sink;

use std::time::{Duration, Instant};

use load::Load;
use sink::Sink;
use trireme_testkit::{Cluster, Options};

/// Sampled traces per thousand. The first is the baseline.
const SAMPLING_RATES: [usize; 3] = [0, 10, 1000];
/// Every order of the rates, so that none always follows the same one.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [2, 1, 0], [1, 2, 0], [0, 2, 1], [2, 0, 1], [1, 0, 2]];
/// Lets a trial's background work finish: exporting span batches, writing files and releasing memory. That CPU time is
/// attributed to this trial, not the next.
const COOLDOWN: Duration = Duration::from_millis(1500);

/// The result of one trial.
struct Trial {
    requests: f64,
    seconds: f64,
    cpu_seconds: f64,
}

/// Prints the table.
pub(crate) async fn measure(rounds: usize) -> anyhow::Result<()> {
    let sink = Sink::start().await?;
    let cluster = Cluster::up(Options::new(&format!("--only store,apiserver --otlp {}", sink.url())))?;
    let load = Load::new(crate::client(&cluster).await?);
    // This run only warms up.
    load.run(0).await?;
    let mut trials = SAMPLING_RATES.map(|_| Vec::new());
    for round in 0..rounds {
        for rate in ORDERS[round % ORDERS.len()] {
            trials[rate].push(run_trial(&cluster, &load, SAMPLING_RATES[rate]).await?);
        }
    }
    print_table(&trials);
    println!("\nspans received by the collector: {}", sink.span_count());
    Ok(())
}

async fn run_trial(cluster: &Cluster, load: &Load, per_mille: usize) -> anyhow::Result<Trial> {
    let (started, before) = (Instant::now(), cpu_seconds(cluster)?);
    let requests = load.run(per_mille).await?;
    let seconds = started.elapsed().as_secs_f64();
    tokio::time::sleep(COOLDOWN).await;
    Ok(Trial { requests: requests as f64, seconds, cpu_seconds: cpu_seconds(cluster)? - before })
}

/// The CPU seconds that the instance's processes have used.
fn cpu_seconds(cluster: &Cluster) -> anyhow::Result<f64> {
    let pids: Vec<i32> = cluster.processes()?.iter().map(|name| cluster.pid(name)).collect::<anyhow::Result<_>>()?;
    crate::cpu::process_seconds(&pids)
}

fn print_table(trials: &[Vec<Trial>]) {
    let rounds = trials[0].len();
    println!("| traces sampled | requests/s | relative, median of {rounds} | CPU per request | relative |");
    println!("|---|---|---|---|---|");
    let sum = |trials: &[Trial], field: fn(&Trial) -> f64| trials.iter().map(field).sum::<f64>();
    let cost = |trials: &[Trial]| sum(trials, |t| t.cpu_seconds) / sum(trials, |t| t.requests);
    for (per_mille, results) in SAMPLING_RATES.iter().zip(trials) {
        let pairs = results.iter().zip(&trials[0]);
        let mut ratios: Vec<f64> = pairs
            .map(|(sample, baseline)| (sample.requests / sample.seconds) / (baseline.requests / baseline.seconds))
            .collect();
        ratios.sort_by(f64::total_cmp);
        println!(
            "| {} % | {:.0} | {:.3} | {:.0} µs | {:.3} |",
            *per_mille as f64 / 10.0,
            sum(results, |t| t.requests) / sum(results, |t| t.seconds),
            ratios[ratios.len() / 2],
            cost(results) * 1e6,
            cost(results) / cost(&trials[0]),
        );
    }
}
