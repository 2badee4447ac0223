//! The duration of `trireme down` with the example Deployment, beside the time that its containers take to exit.

use std::time::Instant;

use super::{Host, cri::Runtime};
use crate::harness::table::median;

const EXAMPLE: &str = include_str!("../../../examples/web.yaml");

/// Options of the shutdown benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of trials.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    trials: u8,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let (mut downs, mut exits) = (Vec::new(), Vec::new());
    for _ in 0..options.trials {
        let host = with_example()?;
        let started = Instant::now();
        host.cluster.stop()?;
        downs.push(started.elapsed().as_secs_f64());
        drop(host);

        let host = with_example()?;
        host.stop_services()?;
        exits.push(Runtime::connect(&host).await?.stop_containers().await?.as_secs_f64());
    }
    let differences = Vec::from_iter(downs.iter().zip(&exits).map(|(down, exit)| down - exit));
    println!("| | median | range |\n|---|---|---|");
    for (name, mut seconds) in [("`trireme down`", downs), ("the Pods' own exit", exits), ("difference", differences)] {
        seconds.sort_by(f64::total_cmp);
        println!("| {name} | {:.2} s | {:.2} to {:.2} |", median(&seconds), seconds[0], seconds[seconds.len() - 1]);
    }
    Ok(())
}

fn with_example() -> anyhow::Result<Host> {
    let host = Host::up()?;
    host.cluster.apply(EXAMPLE)?;
    host.cluster.kubectl("rollout status deployment/web --timeout=2m")?.ok()?;
    Ok(host)
}
