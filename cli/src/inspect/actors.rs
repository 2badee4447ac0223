//! `trireme actors`: the actors of each service, and the crash of one.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use trireme_diagnosis::Outcome;
use trireme_inspect::{
    access::{Api, ConnectionFlags},
    actors,
    text::one_line,
};
use trireme_service::actor::report::{Query, Replica, Report, Statistics};

use crate::ui::{output::Output, terminal};

const HEADER: [&str; 8] = ["SERVICE", "REPLICA", "ACTOR", "MAILBOX", "MSG/S", "HANDLED", "MEAN TIME", "RESTARTS"];
/// The columns after these have numbers.
const TEXT_COLUMNS: usize = 3;
/// The time between the two reports from which the rates follow.
const INTERVAL: Duration = Duration::from_secs(1);

/// Which actors to show.
#[derive(clap::Args, Debug)]
#[command(mut_arg("namespace", |namespace| namespace.hide(true)))]
pub(crate) struct Options {
    /// Only the actors of this service, such as `scheduler`.
    service: Option<String>,
    /// Only the replicas with this name, such as a node's.
    #[arg(long, value_name = "NAME")]
    replica: Option<String>,
    /// First make one actor of this kind panic. This needs an administrator, and an API server with --enable-faults.
    #[arg(long, value_name = "ACTOR", requires = "service")]
    crash: Option<String>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    access: ConnectionFlags,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    ensure!(options.access.namespace.is_none(), "actors belong to no namespace; leave out --namespace");
    ensure!(
        options.service.as_deref() != Some("console"),
        "the console has no credentials to report its actors with; see them on its page Actors"
    );

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let report = runtime.block_on(measure(options))?;
    if options.output != Output::Text {
        return options.output.print(&report);
    }

    if report.replicas.iter().any(|replica| replica.unread.is_none()) {
        terminal::line(table(&report.replicas))?;
    }
    for replica in &report.replicas {
        if let Some(reason) = &replica.unread {
            terminal::line(one_line(&format!("unread: {} {}: {reason}", replica.service, replica.name)))?;
        }
    }
    if options.service.is_none() && options.replica.is_none() {
        eprintln!("the console's own actors are shown only on its page Actors");
    }
    Ok(())
}

/// The replicas of the service if it exists, and otherwise the services.
fn choices(all: &Report, service: Option<&str>) -> String {
    if let Some(service) = service {
        let replicas = all.replicas.iter().filter(|replica| replica.service == service);
        let names = Vec::from_iter(replicas.map(|replica| replica.name.as_str()));
        if !names.is_empty() {
            return format!("those of {service} are {}", names.join(", "));
        }
    }

    let mut services = Vec::from_iter(all.replicas.iter().map(|replica| replica.service.as_str()));
    services.dedup();
    format!("the services are {}", services.join(", "))
}

async fn measure(options: &Options) -> anyhow::Result<Report> {
    let api = Api::open(&options.access).await.map_err(|failure| anyhow!("{failure}"))?;
    let mut query = Query::default();
    query.service.clone_from(&options.service);
    query.replica.clone_from(&options.replica);

    let earlier = send(&api, &query).await?;
    if earlier.replicas.is_empty() {
        let all = send(&api, &Query::default()).await?;
        bail!("no replica matches; {}", one_line(&choices(&all, options.service.as_deref())));
    }
    if let Some(actor) = &options.crash {
        crash(&api, &query, &earlier, actor).await?;
    }

    tokio::time::sleep(INTERVAL).await;
    let mut report = send(&api, &query).await?;
    report.add_rates(&earlier);
    Ok(report)
}

/// Crashes the actor in the only replica that the query has found.
async fn crash(api: &Api, query: &Query, found: &Report, actor: &str) -> anyhow::Result<()> {
    if let Some(refusal) = &found.crash_refusal {
        bail!("{}", one_line(refusal));
    }

    let mut crash = query.clone();
    crash.crash = Some(actor.to_owned());
    if crash.replica.is_none() {
        let read = found.replicas.iter().filter(|replica| replica.unread.is_none());
        match Vec::from_iter(read.map(|replica| replica.name.as_str()))[..] {
            [] => bail!("no replica of that service responds"),
            [only] => crash.replica = Some(only.to_owned()),
            ref names => bail!("choose one with --replica: {}", one_line(&names.join(", "))),
        }
    }

    for replica in send(api, &crash).await?.replicas {
        if let Some(name) = &replica.crashed {
            eprintln!("crashed the actor {name:?} of {}", one_line(&format!("{} {}", replica.service, replica.name)));
        }
    }
    Ok(())
}

async fn send(api: &Api, query: &Query) -> anyhow::Result<Report> {
    actors::query(api, query).await.map_err(|failure| match failure {
        Outcome::Refused(status) => anyhow!("{}", one_line(&status.message)),
        failure => anyhow!("{failure}"),
    })
}

fn table(replicas: &[Replica]) -> String {
    let mut rows = vec![HEADER.map(str::to_owned)];
    for replica in replicas {
        rows.extend(replica.actors.iter().map(|actor| row(replica, actor)));
    }
    let widths: [usize; 8] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));

    let mut lines = Vec::new();
    for row in &rows {
        let cells = row.iter().zip(widths).enumerate().map(|(column, (cell, width))| {
            if column < TEXT_COLUMNS { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
        });
        lines.push(Vec::from_iter(cells).join("  "));
    }
    lines.join("\n")
}

fn row(replica: &Replica, actor: &Statistics) -> [String; 8] {
    let rate = match actor.rate {
        Some(rate) => format!("{rate:.1}"),
        None => "-".to_owned(),
    };
    let mean_time = match actor.handled {
        0 => "-".to_owned(),
        handled => format!("{:.3} ms", actor.handling_seconds * 1e3 / handled as f64),
    };
    [
        one_line(&replica.service),
        one_line(&replica.name),
        one_line(&actor.name),
        actor.mailbox_depth.to_string(),
        rate,
        actor.handled.to_string(),
        mean_time,
        actor.restarts.to_string(),
    ]
}
