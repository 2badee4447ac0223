//! The CPU time, wake-ups and disk writes of a cluster without workloads, compared with Kubernetes.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};

use super::{
    CONTAINERD, Host,
    kubernetes::{Kubernetes, Upstream},
};
use crate::cpu;

const SECONDS_PER_DAY: f64 = 86_400.0;
const GIB: f64 = (1u64 << 30) as f64;

/// Options of the idle benchmark.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Seconds between a cluster's start and the measurement.
    #[arg(long, default_value_t = 120)]
    settle_seconds: u64,
    /// Seconds that each cluster is measured for.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    #[command(flatten)]
    upstream: Upstream,
}

/// Resource usage over the measured period.
#[derive(Clone, Copy)]
struct Usage {
    percent_of_core: f64,
    gib_per_day: f64,
    wake_ups_per_second: f64,
}

/// The usage of one cluster.
struct Report {
    processes: Vec<(String, Usage)>,
    /// All writes of the machine, including the file system's journal.
    machine_gib_per_day: f64,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let trireme = {
        let host = Host::up()?;
        let pids = host.cluster.processes()?.into_iter().map(|name| Ok((name.clone(), host.cluster.pid(&name)?)));
        sample(options, pids.collect::<anyhow::Result<_>>()?).await.context("Trireme")?
    };
    let kubernetes = {
        let cluster = Kubernetes::start(&options.upstream).await?;
        let mut pids = cluster.pids();
        pids.push((CONTAINERD.to_owned(), cluster.host.cluster.pid(CONTAINERD)?));
        sample(options, pids).await.context("Kubernetes")?
    };

    println!("| idle for {} s | Trireme | Kubernetes | ratio |\n|---|---|---|---|", options.seconds);
    let row = |name: &str, value: fn(&Report) -> f64| {
        let (trireme, kubernetes) = (value(&trireme), value(&kubernetes));
        println!("| {name} | {trireme:.2} | {kubernetes:.2} | **{:.2}** |", trireme / kubernetes);
    };
    row("CPU with containerd, % of a core", |report| report.sum(|_, usage| usage.percent_of_core));
    row("… without containerd", |report| {
        report.sum(|name, usage| if name == CONTAINERD { 0.0 } else { usage.percent_of_core })
    });
    row("wake-ups a second, with containerd", |report| report.sum(|_, usage| usage.wake_ups_per_second));
    row("disk writes of the processes, GiB a day", |report| report.sum(|_, usage| usage.gib_per_day));
    row("… of the whole machine", |report| report.machine_gib_per_day);
    for (side, report) in [("Trireme", &trireme), ("Kubernetes", &kubernetes)] {
        println!("\n| {side} | % of a core | wake-ups a second | GiB a day |\n|---|---|---|---|");
        for (name, Usage { percent_of_core, gib_per_day, wake_ups_per_second }) in &report.processes {
            println!("| {name} | {percent_of_core:.2} | {wake_ups_per_second:.1} | {gib_per_day:.2} |");
        }
    }
    Ok(())
}

impl Report {
    fn sum(&self, value: impl Fn(&str, Usage) -> f64) -> f64 {
        self.processes.iter().map(|(name, usage)| value(name, *usage)).sum()
    }
}

async fn sample(options: &Options, pids: Vec<(String, i32)>) -> anyhow::Result<Report> {
    let read_all = || {
        let all = pids.iter().map(|(name, pid)| counters(*pid).with_context(|| name.clone()));
        anyhow::Ok((all.collect::<anyhow::Result<Vec<_>>>()?, counter("/proc/vmstat", "pgpgout ")? * 1024.0))
    };
    tokio::time::sleep(Duration::from_secs(options.settle_seconds)).await;
    let ((before, machine_before), started) = (read_all()?, Instant::now());
    tokio::time::sleep(Duration::from_secs(options.seconds)).await;
    let ((after, machine_after), seconds) = (read_all()?, started.elapsed().as_secs_f64());

    let gib_per_day = |bytes: f64| bytes / seconds * SECONDS_PER_DAY / GIB;
    let usages =
        before.iter().zip(after).map(|([cpu_before, bytes_before, sleeps_before], [cpu, bytes, sleeps])| Usage {
            percent_of_core: (cpu - cpu_before) / seconds * 100.0,
            gib_per_day: gib_per_day(bytes - bytes_before),
            wake_ups_per_second: (sleeps - sleeps_before) / seconds,
        });
    let processes = pids.iter().map(|(name, _)| name.clone()).zip(usages).collect();
    let report = Report { processes, machine_gib_per_day: gib_per_day(machine_after - machine_before) };
    ensure!(report.sum(|_, usage| usage.gib_per_day) > 0.0, "no writes were counted; set TMPDIR to a disk");
    Ok(report)
}

/// The CPU seconds and the written bytes of a process and its exited children, and how often its current threads have
/// gone to sleep.
fn counters(pid: i32) -> anyhow::Result<[f64; 3]> {
    // A child that has exited is a zombie, whose counters would show it as idle.
    let is_zombie = fs::read_to_string(format!("/proc/{pid}/status"))?.contains("\nState:\tZ");
    ensure!(!is_zombie, "the process has exited");
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    // A thread may have exited meanwhile.
    let sleeps =
        threads.flat_map(|it| counter(&format!("{}/status", it.path().display()), "voluntary_ctxt_switches:\t"));
    Ok([cpu::seconds_with_children(pid)?, counter(&format!("/proc/{pid}/io"), "write_bytes: ")?, sleeps.sum()])
}

fn counter(file: &str, prefix: &str) -> anyhow::Result<f64> {
    let text = fs::read_to_string(file).with_context(|| file.to_owned())?;
    let value = text.lines().find_map(|line| line.strip_prefix(prefix));
    Ok(value.with_context(|| format!("{file} lacks {prefix:?}"))?.parse()?)
}
