//! `trireme audit`: requests to the API server, as the recorder has stored them.

use anyhow::{bail, ensure};
use jiff::Timestamp;
use trireme_history::{AuditLog, AuditRecord};
use trireme_inspect::{
    access::{ConnectionFlags, check_path_segment},
    history as client,
    text::one_line,
};
use trireme_machinery::time::format_micro;

use super::{history_text, time};
use crate::ui::{output::Output, terminal};

const HEADER: [&str; 7] = ["TIME", "USER", "VERB", "NAMESPACE", "OBJECT", "CODE", "TRACE"];
/// A longer cell does not widen its column for the other rows.
const MAX_WIDTH: usize = 70;

/// The verbs of resource requests, and then those that only other paths have.
const VERBS: [&str; 13] = [
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "proxy",
    "post",
    "put",
    "head",
    "options",
];

/// Which requests to list.
#[derive(clap::Args, Debug)]
#[command(mut_arg("user", |user| user.long("kubeconfig-user")))]
#[command(mut_arg("namespace", |namespace| namespace.help("Only requests in this namespace [default: all]")))]
pub(crate) struct Options {
    /// Only requests by this user, including those made while impersonating another.
    #[arg(long = "user", value_name = "NAME")]
    username: Option<String>,
    /// Only requests with this verb, such as `delete`.
    #[arg(long, ignore_case = true, value_parser = VERBS)]
    verb: Option<String>,
    /// Only requests for this resource, object or subresource, such as `pods`, `pods/web` or `pods/exec`.
    #[arg(long, value_name = "KIND[/NAME][/SUBRESOURCE]")]
    resource: Option<String>,
    /// Only requests at or after this time: `2026-01-31T12:00:00Z`, or an age such as `10m`.
    #[arg(long, value_name = "TIME", value_parser = time::parse_start, allow_hyphen_values = true)]
    since: Option<Timestamp>,
    /// Only requests up to this time.
    #[arg(long, value_name = "TIME", value_parser = time::parse_end, allow_hyphen_values = true)]
    until: Option<Timestamp>,
    /// Requests in all namespaces, which is the default. As in kubectl, it overrides --namespace.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Maximum number of requests to list, counted from the latest.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    access: ConnectionFlags,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let log = runtime.block_on(read(options))?;
    if options.output != Output::Text {
        return options.output.print(&log);
    }
    for gap in &log.gaps {
        eprintln!("{}", history_text::gap(gap));
    }
    if log.more {
        eprintln!("showing the latest {} requests; use --limit or --until for earlier ones", log.records.len());
    } else if let Some(pruned) = log.pruned_until.filter(|pruned| options.since.is_none_or(|since| since <= *pruned)) {
        eprintln!("retention has deleted the requests up to {}", format_micro(pruned));
    }
    if log.records.is_empty() {
        eprintln!("no matching requests");
        return Ok(());
    }
    terminal::line(table(&log.records))
}

async fn read(options: &Options) -> anyhow::Result<AuditLog> {
    if let Some((since, until)) = options.since.zip(options.until) {
        ensure!(since <= until, "--since is later than --until");
    }
    let namespace = options.access.namespace.as_deref().filter(|_| !options.all_namespaces).unwrap_or_default();
    check_path_segment("namespace", namespace)?;
    let (api, resources) = client::connect(&options.access).await?;
    let object = options.resource.as_deref().unwrap_or_default();
    ensure!(!object.contains(','), "--resource takes one resource");
    let (kind, rest) = object.split_once('/').unwrap_or((object, ""));
    let resource = if kind.is_empty() { String::new() } else { client::recorded_name(&resources, kind)? };
    let served = resources.by_name(kind).filter(|_| !kind.is_empty());
    let is_subresource =
        |name: &str| served.is_some_and(|served| served.subresources.iter().any(|known| known == name));
    let (name, subresource) =
        rest.split_once('/').unwrap_or(if is_subresource(rest) { ("", rest) } else { (rest, "") });
    ensure!(
        subresource.is_empty() || served.is_none() || is_subresource(subresource),
        "{resource} has no subresource {subresource:?}"
    );
    let verb = options.verb.as_deref().unwrap_or_default().to_lowercase();
    let verb = match verb.as_str() {
        // A request for a resource is recorded under Kubernetes' verb.
        _ if resource.is_empty() && namespace.is_empty() => &verb,
        "post" => "create",
        "put" => "update",
        "head" => "get",
        "options" => bail!("no request for a resource has the verb options"),
        verb => verb,
    };
    let time = |time: Option<Timestamp>| time.map(|time| time.to_string()).unwrap_or_default();
    let query = [
        ("user", options.username.as_deref().unwrap_or_default()),
        ("verb", verb),
        ("resource", &resource),
        ("name", name),
        ("subresource", subresource),
        ("since", &time(options.since)),
        ("until", &time(options.until)),
        ("limit", &options.limit.to_string()),
    ];
    let read = async |query: &[_]| client::audit_log(&api, namespace, query).await.map_err(client::request_error);
    let mut log = read(&query).await?;
    // An earlier recorder ignores that parameter.
    log.records.retain(|record| subresource.is_empty() || record.subresource == subresource);
    if log.records.is_empty() && served.is_none() && !resource.is_empty() {
        let is_known = !read(&[("resource", &resource), ("limit", "1")]).await?.records.is_empty();
        ensure!(is_known, "the API server has no resource named {kind:?}, and no request for it is recorded");
    }
    Ok(log)
}

fn table(records: &[AuditRecord]) -> String {
    let rows: Vec<[String; 7]> = std::iter::once(HEADER.map(str::to_owned)).chain(records.iter().map(row)).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).min(MAX_WIDTH);
    let widths: [usize; 7] = std::array::from_fn(width);
    let line = |row: &[String; 7]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn row(record: &AuditRecord) -> [String; 7] {
    let parts = [&record.resource, &record.name, &record.subresource].map(String::as_str);
    let object = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
    [
        format_micro(record.origin.time),
        history_text::user(&record.origin),
        format!("{}{}", record.verb, if record.dry_run { " (dry run)" } else { "" }),
        record.namespace.clone(),
        if object.is_empty() { record.path.clone() } else { object },
        record.code.to_string(),
        record.origin.trace_id.clone(),
    ]
    .map(|cell| if cell.is_empty() { "-".to_owned() } else { one_line(&cell) })
}
