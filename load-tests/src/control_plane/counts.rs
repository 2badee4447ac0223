//! Counts the instructions, allocations, system calls and context switches of an operation. Unlike times, the first two
//! hardly depend on what else the machine is doing.
//!
//! The operations run twice: under callgrind for the first two counts, and at full speed under perf for the others.
//! Callgrind slows the services down, so their timers weigh more than they do at full speed.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;

use super::{
    cluster::{COMPONENTS, Cluster, Layout},
    workload::{self, NAMESPACE, Until},
};
use crate::{
    api::objects,
    harness::{
        client::Client,
        counters::{self, KernelCounter},
    },
};

/// The binaries, in the order of [`COMPONENTS`].
const SERVICES: [&str; 3] = ["trireme-store", "trireme-apiserver", "trireme-controllers"];
const CLIENTS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(900);
/// An operation has ended when nothing was written for this long.
const QUIET_TIME: Duration = Duration::from_millis(500);

/// Options of the benchmark of counts.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Number of Deployments, each of which has 50 replicas.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(1..))]
    deployments: u16,
    /// Number of requests of each of the eight clients, for each operation.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    requests: u16,
    /// Also measure the binaries in this directory, such as those of an earlier release.
    #[arg(long, value_name = "DIRECTORY")]
    baseline: Option<PathBuf>,
    /// Keep callgrind's profiles of the current build in this directory.
    #[arg(long, value_name = "DIRECTORY")]
    profiles: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Create,
    Patch,
    Get,
    Deploy,
}

/// Later operations use the Pods of the first.
const OPERATIONS: [(Operation, &str); 4] = [
    (Operation::Create, "create a Pod"),
    (Operation::Patch, "patch a Pod"),
    (Operation::Get, "get a Pod"),
    (Operation::Deploy, "create a Pod from a Deployment"),
];

/// Two counts per operation, for each of the [`OPERATIONS`] and [`SERVICES`].
type Counts = Vec<Vec<[f64; 2]>>;

/// Prints a table for each build.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let current = trireme_testkit::trireme_binary()?.with_file_name("");
    let baseline = options.baseline.as_ref().map(|binaries| ("baseline", binaries, None));
    for (build, binaries, profiles) in
        [("this build", &current, options.profiles.as_deref())].into_iter().chain(baseline)
    {
        let kernel = count_with_perf(binaries, options).await?;
        let user = count_with_callgrind(binaries, options, profiles).await?;
        println!("\n| {build} | instructions | allocations | system calls | context switches |\n|---|---|---|---|---|");
        for (((_, operation), user), kernel) in OPERATIONS.iter().zip(user).zip(kernel) {
            let rows = Vec::from_iter(user.iter().zip(kernel).map(|(user, kernel)| [*user, kernel].concat()));
            let total = Vec::from_iter((0..4).map(|column| rows.iter().map(|row| row[column]).sum::<f64>()));
            for (name, row) in [(&&*format!("**{operation}**"), &total)].into_iter().chain(COMPONENTS.iter().zip(&rows))
            {
                println!("| {name} | {:.0} | {:.0} | {:.2} | {:.2} |", row[0], row[1], row[2], row[3]);
            }
        }
    }
    Ok(())
}

async fn count_with_perf(binaries: &Path, options: &Options) -> anyhow::Result<Counts> {
    let (cluster, clients) = start(binaries).await?;
    let mut counts = Counts::new();
    for (operation, _) in OPERATIONS {
        let counters = cluster.pids().into_iter().map(KernelCounter::start).collect::<Result<Vec<_>, _>>()?;
        let times = operation.repeat(&clients, options).await?;
        let finish = |counter: KernelCounter| Ok(counter.finish()?.map(|count| count as f64 / times));
        counts.push(counters.into_iter().map(finish).collect::<anyhow::Result<_>>()?);
    }
    Ok(counts)
}

async fn count_with_callgrind(binaries: &Path, options: &Options, profiles: Option<&Path>) -> anyhow::Result<Counts> {
    let scripts = tempfile::tempdir()?;
    for service in SERVICES {
        counters::wrap_in_callgrind(&binaries.join(service), &scripts.path().join(service))?;
    }
    let (cluster, clients) = start(scripts.path()).await?;
    let control = |command| cluster.pids().into_iter().try_for_each(|pid| counters::control_callgrind(pid, command));
    let mut counts = Counts::new();
    for (number, (operation, _)) in (1..).zip(OPERATIONS) {
        control("zero")?;
        let times = operation.repeat(&clients, options).await?;
        control("dump")?;
        let read = |service| {
            let profile = fs::read_to_string(scripts.path().join(format!("{service}.out.{number}")))?;
            if let Some(directory) = profiles {
                fs::create_dir_all(directory)?;
                fs::write(directory.join(format!("{service}.{operation:?}").to_lowercase()), &profile)?;
            }
            Ok(counters::read_profile(&profile)?.map(|count| count as f64 / times))
        };
        counts.push(SERVICES.into_iter().map(read).collect::<anyhow::Result<_>>()?);
    }
    Ok(counts)
}

async fn start(binaries: &Path) -> anyhow::Result<(Cluster, Vec<Client>)> {
    let cluster = Cluster::start_build(binaries, Layout { has_scheduler: false, allocates_pod_cidrs: true }).await?;
    let clients = try_join_all((0..CLIENTS).map(|_| cluster.connect())).await?;
    workload::create_namespace(&clients[0], NAMESPACE).await?;
    workload::create_namespace(&clients[0], "direct").await?;
    workload::warm_up(&clients[0], Until::Created).await?;
    wait_until_quiet(&clients[0]).await?;
    Ok((cluster, clients))
}

impl Operation {
    /// Repeats the operation, and waits for the statuses and Events that follow. Returns the number of repetitions.
    async fn repeat(self, clients: &[Client], options: &Options) -> anyhow::Result<f64> {
        const PODS: &str = "/api/v1/namespaces/direct/pods";
        let times = match self {
            Self::Create => {
                send(clients, options, Method::POST, |name| (PODS.to_owned(), objects::pod(name, 0))).await?
            }
            Self::Patch => {
                send(clients, options, Method::PATCH, |name| (format!("{PODS}/{name}"), objects::merge_patch(1)))
                    .await?
            }
            Self::Get => send(clients, options, Method::GET, |name| (format!("{PODS}/{name}"), Bytes::new())).await?,
            Self::Deploy => {
                let pods = usize::from(options.deployments) * workload::REPLICAS_PER_DEPLOYMENT;
                let deployed = workload::deploy(&clients[0], NAMESPACE, pods, Until::Created);
                tokio::time::timeout(TIMEOUT, deployed).await.context("the Pods were not created in time")??;
                pods
            }
        };
        wait_until_quiet(&clients[0]).await?;
        Ok(times as f64)
    }
}

/// Sends the requests of all clients, and returns their number. `request` gives the path and the body for a Pod's name.
async fn send(
    clients: &[Client],
    options: &Options,
    method: Method,
    request: fn(&str) -> (String, Bytes),
) -> anyhow::Result<usize> {
    let send_all = async |(index, client): (usize, &Client)| {
        for number in 0..options.requests {
            let (path, body) = request(&format!("pod-{index}-{number}"));
            client.send(method.clone(), &path, body).await?;
        }
        anyhow::Ok(())
    };
    Ok(try_join_all(clients.iter().enumerate().map(send_all)).await?.len() * usize::from(options.requests))
}

async fn wait_until_quiet(client: &Client) -> anyhow::Result<()> {
    let quiet = async {
        let mut previous = None;
        loop {
            let revision = workload::revision(client).await?;
            if previous.replace(revision) == Some(revision) {
                return Ok(());
            }
            tokio::time::sleep(QUIET_TIME).await;
        }
    };
    tokio::time::timeout(TIMEOUT, quiet).await.context("the controllers did not stop writing")?
}
