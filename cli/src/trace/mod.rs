//! `trireme trace KIND/NAME`: prints the trace of an object's latest apply as a waterfall.

mod in_memory;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use serde_json::json;
use trireme_diagnosis::Diagnosis;
use trireme_inspect::access::{Api, ConnectionFlags, Resource, Resources};
use trireme_inspect::trace::{self, DEFAULT_JAEGER_URL, Jaeger, Span};

use crate::output::Output;
use crate::terminal;
use crate::why;

/// The command line.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// The object, as `KIND/NAME` or `KIND NAME`.
    #[arg(required = true, num_args = 1..=2, value_name = "KIND/NAME")]
    object: Vec<String>,
    /// Jaeger query URL; defaults to `http://127.0.0.1:16686` if it responds, else spans are read from the services.
    #[arg(long, value_name = "URL", env = "TRIREME_JAEGER", hide_env_values = true)]
    jaeger: Option<String>,
    /// State directory of the local cluster, used when Jaeger does not have the trace.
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
    let (kind, name) = why::parse_object_ref(&options.object)?;
    let api = Api::open(&options.access).await.map_err(api_error)?;
    let resources = Resources::read(&api).await.map_err(api_error)?;
    let resource = resources.by_name(kind).with_context(|| format!("the API server has no resource named {kind:?}"))?;
    trireme_inspect::access::check_path_segment("name", name)?;
    let diagnosis = why::explain_object(&api, &resources, kind, name, None).await?.diagnosis;
    let jaeger = Jaeger::connect(options.jaeger.as_deref().filter(|url| !url.is_empty())).await?;
    let (id, spans, warning) = fetch_spans(options, &api, resource, name, jaeger.as_ref()).await?;
    match options.output {
        Output::Json | Output::Yaml => {
            let components = trace::by_service(&spans);
            let report =
                json!({"trace": id, "spans": spans, "components": components, "gap": warning, "now": diagnosis});
            options.output.print(&report)
        }
        Output::Text => {
            let width = console::Term::stdout().size_checked().map_or(120, |(_, columns)| columns.into());
            let chart = trace::draw(&spans, width, options.all);
            let warning = warning.map(|warning| format!("\n{warning}")).unwrap_or_default();
            terminal::line(terminal::sanitize(&format!("trace {id}{warning}\n\n{chart}\n{}", status_line(&diagnosis))))
        }
    }
}

/// Returns the trace ID, its spans by start time, and why some may be missing.
async fn fetch_spans(
    options: &Options,
    api: &Api,
    resource: &Resource,
    name: &str,
    jaeger: Option<&Jaeger>,
) -> anyhow::Result<(String, Vec<Span>, Option<String>)> {
    let id = match (trace::intent_trace_id(api, resource, name).await.map_err(api_error)?, jaeger) {
        (Some(id), _) => id,
        (None, Some(jaeger)) => jaeger.latest_trace_id(resource, &api.namespace, name).await?,
        (None, None) => {
            bail!(
                "the API server reports no trace for this object and Jaeger is not at {DEFAULT_JAEGER_URL}; use --jaeger"
            )
        }
    };
    let mut spans = match jaeger {
        Some(jaeger) => jaeger.trace(&id).await?,
        None => Vec::new(),
    };
    let mut warning = None;
    if spans.is_empty() {
        (spans, warning) = in_memory::trace(api, &options.state_dir, &id).await?;
    }
    if spans.is_empty() {
        bail!("trace {id} was not found; without Jaeger, only recent spans are available");
    }
    trace::sort(&mut spans);
    Ok((id, spans, warning))
}

fn status_line(diagnosis: &Diagnosis) -> String {
    match diagnosis.component {
        trireme_diagnosis::Component::None => format!("status: {}", diagnosis.sentence),
        component => format!("status: blocked by {component} ({}): {}", diagnosis.reason, diagnosis.sentence),
    }
}

fn api_error(outcome: trireme_diagnosis::Outcome) -> anyhow::Error {
    anyhow::anyhow!("{outcome}")
}
