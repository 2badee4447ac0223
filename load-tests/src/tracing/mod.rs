//! The overhead of tracing on an API server and its store: requests per second and CPU time per request, with 0%, 1%
//! and 100% of traces sampled.
//!
//! The three rates take turns in one run against the same processes, so that other load on the machine affects all of
//! them. The client sets the sampled flag in its `traceparent`, which the API server honors for an administrator. From
//! there on, every service behaves as it would with `--trace-sampling`.

mod load;
mod sink;

use std::time::{Duration, Instant};

use load::Load;
use sink::Sink;
use trireme_testkit::{Cluster, Options};

/// Sampled traces per thousand. The first is the baseline.
const SAMPLED: [usize; 3] = [0, 10, 1000];
/// Every order of the turns, so that no rate always follows the same other one.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [2, 1, 0], [1, 2, 0], [0, 2, 1], [2, 0, 1], [1, 0, 2]];
/// Lets a turn's background work finish: exporting span batches, writing files and releasing memory. That CPU time
/// counts for this turn, not the next.
const COOLDOWN: Duration = Duration::from_millis(1500);

/// One turn.
struct Turn {
    requests: f64,
    seconds: f64,
    processor: f64,
}

/// Prints the table.
pub(crate) async fn measure(rounds: usize) -> anyhow::Result<()> {
    let sink = Sink::start().await?;
    let cluster = Cluster::up(Options::new(&format!("--only store,apiserver --otlp {}", sink.url())))?;
    let load = Load::new(crate::client(&cluster).await?);
    // This run only warms up.
    load.run(0).await?;
    let mut turns = SAMPLED.map(|_| Vec::new());
    for round in 0..rounds {
        for kind in ORDERS[round % ORDERS.len()] {
            turns[kind].push(turn(&cluster, &load, SAMPLED[kind]).await?);
        }
    }
    print(&turns);
    println!("\nspans that the collector got: {}", sink.spans());
    Ok(())
}

async fn turn(cluster: &Cluster, load: &Load, sampled: usize) -> anyhow::Result<Turn> {
    let (started, before) = (Instant::now(), processor(cluster)?);
    let requests = load.run(sampled).await?;
    let seconds = started.elapsed().as_secs_f64();
    tokio::time::sleep(COOLDOWN).await;
    Ok(Turn { requests: requests as f64, seconds, processor: processor(cluster)? - before })
}

/// The CPU seconds that the instance's processes have used.
fn processor(cluster: &Cluster) -> anyhow::Result<f64> {
    let pids: Vec<i32> = cluster.processes()?.iter().map(|name| cluster.pid(name)).collect::<anyhow::Result<_>>()?;
    crate::processor::used(&pids)
}

fn print(turns: &[Vec<Turn>]) {
    let rounds = turns[0].len();
    println!(
        "| traces recorded | requests a second | of none's, median of {rounds} | processor time a request | of none's |"
    );
    println!("|---|---|---|---|---|");
    let sum = |turns: &[Turn], of: fn(&Turn) -> f64| turns.iter().map(of).sum::<f64>();
    let cost = |turns: &[Turn]| sum(turns, |t| t.processor) / sum(turns, |t| t.requests);
    for (sampled, own) in SAMPLED.iter().zip(turns) {
        let pairs = own.iter().zip(&turns[0]);
        let mut ratios: Vec<f64> =
            pairs.map(|(own, none)| (own.requests / own.seconds) / (none.requests / none.seconds)).collect();
        ratios.sort_by(f64::total_cmp);
        println!(
            "| {} % | {:.0} | {:.3} | {:.0} µs | {:.3} |",
            *sampled as f64 / 10.0,
            sum(own, |t| t.requests) / sum(own, |t| t.seconds),
            ratios[ratios.len() / 2],
            cost(own) * 1e6,
            cost(own) / cost(&turns[0]),
        );
    }
}
