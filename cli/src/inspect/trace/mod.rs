//! `trireme trace KIND/NAME`: prints the trace of an object's latest apply as a waterfall.

mod in_memory;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use serde_json::json;
use trireme_diagnosis::Diagnosis;
use trireme_inspect::{
    access::{Api, ConnectionFlags, Resources},
    history,
    trace::{self, Breakdown, DEFAULT_JAEGER_URL, Jaeger, Span},
};

use super::object;
use crate::ui::{output::Output, terminal};

/// The command line.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// The object, as `KIND/NAME` or `KIND NAME`, or a trace ID.
    #[arg(required = true, num_args = 1..=2, value_name = "KIND/NAME")]
    object: Vec<String>,
    /// Jaeger query URL; defaults to `http://127.0.0.1:16686` if it responds, else spans are read from the recorder.
    #[arg(long, value_name = "URL", env = "TRIREME_JAEGER", hide_env_values = true)]
    jaeger: Option<String>,
    /// State directory of the local cluster, used when neither Jaeger nor the recorder has the trace.
    #[arg(long, value_name = "DIR", default_value = ".trireme")]
    state_dir: PathBuf,
    /// Show all spans, including short and internal ones.
    #[arg(long)]
    all: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    access: ConnectionFlags,
}

/// Finds the trace, and prints it.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(show(options))
}

async fn show(options: &Options) -> anyhow::Result<()> {
    let object = match options.object.as_slice() {
        [id] if is_trace_id(id) => None,
        words => Some(object::parse_object_ref(words)?),
    };
    let api = Api::open(&options.access).await.map_err(api_error)?;
    let jaeger = Jaeger::connect(options.jaeger.as_deref().filter(|url| !url.is_empty())).await?;
    let found = match object {
        Some((kind, name)) => Some(find(&api, kind, name, jaeger.as_ref()).await?),
        None => None,
    };
    let id = found.as_ref().map_or_else(|| options.object[0].to_lowercase(), |found| found.trace_id.clone());
    let target = found.as_ref().zip(object).map(|(found, (_, name))| (found.resource.as_str(), name));
    let diagnosis = found.as_ref().map(|found| &found.diagnosis);
    let Fetched { spans, warning, url } = fetch_spans(options, &api, &id, jaeger.as_ref()).await?;
    let fetch_other = |other: String| {
        let api = &api;
        let jaeger = jaeger.as_ref();
        async move { fetch_spans(options, api, &other, jaeger).await.map(|it| it.spans).unwrap_or_default() }
    };
    let breakdown = trace::explain(&api, &id, &spans, target, fetch_other).await;
    match options.output {
        Output::Json | Output::Yaml => {
            let Breakdown { path, total, ongoing, components, waits, notes, .. } = breakdown;
            let report = json!({
                "trace": id, "total": total, "ongoing": ongoing, "components": components, "waits": waits,
                "path": path, "spans": spans, "gap": warning, "now": diagnosis, "notes": notes, "traceUrl": url,
            });
            options.output.print(&report)
        }
        Output::Text => {
            let width = console::Term::stdout().size_checked().map_or(120, |(_, columns)| columns.into());
            let chart = trace::draw_breakdown(&spans, &breakdown, width, options.all);
            let warning = warning.map(|warning| format!("\n{warning}")).unwrap_or_default();
            let status = diagnosis.map(status_line).unwrap_or_default();
            let link = url.map(|url| format!("jaeger: {url}\n")).unwrap_or_default();
            terminal::line(terminal::sanitize(format!("trace {id}{warning}\n\n{chart}\n{link}{status}").trim_end()))
        }
    }
}

fn is_trace_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// An object's latest trace, and its current state.
struct Found {
    trace_id: String,
    /// As in `deployments.apps`.
    resource: String,
    diagnosis: Diagnosis,
}

async fn find(api: &Api, kind: &str, name: &str, jaeger: Option<&Jaeger>) -> anyhow::Result<Found> {
    let resources = Resources::read(api).await.map_err(api_error)?;
    let resource = resources.by_name(kind).with_context(|| format!("the API server has no resource named {kind:?}"))?;
    trireme_inspect::access::check_path_segment("name", name)?;
    let diagnosis = object::explain_object(api, &resources, kind, name, None).await?.diagnosis;
    let id = match (trace::intent_trace_id(api, resource, name).await.map_err(api_error)?, jaeger) {
        (Some(id), _) => id,
        (None, Some(jaeger)) => jaeger.latest_trace_id(resource, &api.namespace, name).await?,
        (None, None) => {
            bail!(
                "the API server reports no trace for this object and Jaeger is not at {DEFAULT_JAEGER_URL}; use --jaeger"
            )
        }
    };
    Ok(Found { trace_id: id, resource: resource.name(), diagnosis })
}

struct Fetched {
    /// By their start.
    spans: Vec<Span>,
    /// Why some may be missing.
    warning: Option<String>,
    /// The trace's page in Jaeger.
    url: Option<String>,
}

async fn fetch_spans(options: &Options, api: &Api, id: &str, jaeger: Option<&Jaeger>) -> anyhow::Result<Fetched> {
    let mut spans = match jaeger {
        Some(jaeger) => jaeger.trace(id).await?,
        None => Vec::new(),
    };
    // The recorder knows the address that a browser needs, which in a container is not this command's.
    let recorded = history::trace(api, id).await;
    let url = recorded.as_ref().ok().map(|trace| trace.trace_url.clone()).filter(|url| !url.is_empty());
    let url = url.or(jaeger.filter(|_| !spans.is_empty()).map(|jaeger| jaeger.page(id)));
    let mut warning = None;
    if spans.is_empty() {
        (spans, warning) = match recorded {
            Ok(trace) if trace.more => (trace.spans, Some("the trace is too large; its end is not shown".to_owned())),
            Ok(trace) => {
                let hidden = format!("{} spans are about objects that you may not list", trace.hidden);
                (trace.spans, (trace.hidden > 0).then_some(hidden))
            }
            Err(_) => in_memory::trace(api, &options.state_dir, id).await?,
        };
    } else if let Ok(recorded) = recorded {
        spans = union(spans, recorded.spans);
    }
    if spans.is_empty() {
        bail!("trace {id} was not found: it was not sampled, it has expired, or you may not list its objects");
    }
    trace::sort_spans(&mut spans);
    Ok(Fetched { spans, warning, url })
}

/// After a restart, Jaeger has only the later spans of a trace.
fn union(mut spans: Vec<Span>, recorded: Vec<Span>) -> Vec<Span> {
    spans.extend(recorded);
    spans.sort_by(|a, b| a.id.cmp(&b.id));
    spans.dedup_by(|a, b| a.id == b.id);
    spans
}

fn status_line(diagnosis: &Diagnosis) -> String {
    match diagnosis.component {
        trireme_diagnosis::Component::None => format!("status: {}", diagnosis.sentence),
        _ if diagnosis.reason == "NotFound" => format!("status: {}", diagnosis.sentence),
        component => format!("status: blocked by {component} ({}): {}", diagnosis.reason, diagnosis.sentence),
    }
}

fn api_error(outcome: trireme_diagnosis::Outcome) -> anyhow::Error {
    anyhow::anyhow!("{outcome}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recorder_completes_a_fragment_from_jaeger() {
        let span = |id: &str| Span::new([id, "", "apiserver", "POST"], 0, 1);
        let spans = union(vec![span("c"), span("b")], vec![span("a"), span("b")]);
        assert_eq!(Vec::from_iter(spans.iter().map(|span| span.id.as_str())), ["a", "b", "c"]);
    }
}
