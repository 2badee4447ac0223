//! `trireme backlog`: gives the controller workers more work than they can do at once, and shows how fast they drain it.
//!
//! The work is a number of ReplicaSets of one Pod each. On a small machine the CPU would limit the rate, whatever the
//! number of workers, so the command also serves a slow admission webhook. A worker then mostly waits, as it does in a
//! cluster with a slow policy engine, and each added worker adds the same throughput.

mod progress;
mod requests;
mod webhook;
mod workload;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use trireme_inspect::access::{Api, ConnectionFlags};

use self::{
    progress::{Progress, Sample},
    webhook::Webhook,
    workload::Workload,
};
use super::{control_plane::server::Signals, objects};
use crate::ui::terminal;

/// A worker's Pods arrive in waves, one for each delay of the webhook. Each report covers whole waves.
const REPORT_INTERVAL: Duration = webhook::DELAY.saturating_mul(2);
/// The command gives up if no Pod appears for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const CLEANUP_GRACE: Duration = Duration::from_secs(10);

/// The command line.
#[derive(clap::Args)]
#[command(mut_arg("namespace", |namespace| namespace.hide(true)))]
pub(crate) struct Options {
    /// Number of Pods to have the workers create. None of them starts.
    #[arg(long, value_name = "N", default_value_t = 750, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pods: u32,
    #[command(flatten)]
    access: ConnectionFlags,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    ensure!(options.access.namespace.is_none(), "--namespace does not apply: the backlog has namespaces of its own");

    trireme_machine::runtime()?.block_on(async {
        let api = objects::connect(&options.access).await?;
        let mut signals = Signals::new()?;
        let workload = Workload::new(options.pods);

        // A cluster that cannot be reached at all is reported at once, and needs no cleanup.
        api.get("/version").await.map_err(objects::error)?;

        let result = tokio::select! {
            result = build_and_drain(&api, &workload) => result,
            _ = signals.next() => Ok(()),
        };

        let deleted = clean_up(&api, &workload).await.with_context(|| {
            let selector = workload.selector();
            format!("to clean up, run: kubectl delete namespaces,validatingwebhookconfigurations -l {selector}")
        });

        // If both have failed, the user still needs to know what is left in the cluster.
        if let (Err(_), Err(error)) = (&result, &deleted) {
            eprintln!("warning: {}", terminal::sanitize(&format!("{error:#}")));
        }
        result.and(deleted)
    })
}

async fn clean_up(api: &Api, workload: &Workload) -> anyhow::Result<()> {
    terminal::line("Deleting the namespaces and the webhook.")?;

    // Without a terminal, `docker compose run` delivers one Ctrl-C twice. So only a later signal ends the cleanup.
    let later_signal = async {
        sleep(CLEANUP_GRACE).await;
        anyhow::Ok(Signals::new()?.next().await)
    };

    tokio::select! {
        result = workload.delete(api) => result,
        signal = later_signal => bail!("interrupted by {}", signal?),
    }
}

async fn build_and_drain(api: &Api, workload: &Workload) -> anyhow::Result<()> {
    terminal::line(format_args!(
        "Creating {} ReplicaSets of one Pod each, in namespaces with the label {}. No Pod will start.",
        workload.pods(),
        workload.selector()
    ))?;
    workload.create_namespaces(api).await?;

    // The webhook is served for as long as this variable lives.
    let webhook = Webhook::serve(&api.server).await?;
    if webhook.register(api, workload).await? {
        terminal::line(format_args!(
            "An admission webhook delays each Pod by {} s, and by default a worker reconciles 5 ReplicaSets at a time.\n\
             That limits each worker, so add or kill workers and watch the rate.",
            webhook::DELAY.as_secs()
        ))?;
    } else {
        terminal::line(format_args!(
            "The API server cannot reach this command's slow webhook at {}, so only the CPU limits the workers.\n\
             More workers will be faster only if cores are idle. Under Compose, run this in the `cli` service.",
            webhook.address()
        ))?;
    }

    tokio::try_join!(workload.create_replica_sets(api), report_until_drained(api, workload)).map(drop)
}

/// Prints a row of the table at each interval.
async fn report_until_drained(api: &Api, workload: &Workload) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut progress = Progress::new(workload.pods());
    let mut ticks = interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    terminal::line(format_args!("\n{}", progress::HEADER))?;

    while !progress.is_drained() {
        ticks.tick().await;

        match Sample::read(api, workload, started).await {
            Ok(sample) => terminal::line(progress.add(sample))?,
            // A request can fail while a service is replaced, and the next row makes up for it.
            Err(error) => eprintln!("warning: {}", terminal::sanitize(&format!("{error:#}"))),
        }

        ensure!(
            started.elapsed() < progress.last_change() + STALL_TIMEOUT,
            "no Pod has been created for {} s; `trireme status` shows whether a worker is running",
            STALL_TIMEOUT.as_secs()
        );
    }

    let elapsed = terminal::whole_seconds(started.elapsed());
    terminal::line(format_args!("\nThe workers have created all {} Pods in {elapsed}.", workload.pods()))
}
