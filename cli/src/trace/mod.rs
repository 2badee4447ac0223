//! `trireme trace KIND/NAME`: prints the trace of an object's latest apply as a waterfall.
//!
//! `find.rs` finds the trace, `jaeger.rs` and `own.rs` fetch its spans, and `times.rs` and `waterfall.rs` format them.

mod find;
mod jaeger;
mod otlp;
mod own;
mod times;
mod waterfall;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use serde::Serialize;
use serde_json::json;
use trireme_diagnosis::Answer;

use crate::access::{Access, Api, Resource, Resources};
use crate::terminal;
use crate::why::{self, Output};

/// Jaeger's default query address.
const JAEGER: &str = "http://127.0.0.1:16686";

/// What to show.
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
    access: Access,
}

/// A span from any source. Times are microseconds since the epoch.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Span {
    id: String,
    /// Empty for a root.
    parent: String,
    service: String,
    name: String,
    start: u64,
    duration: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Span {
    fn end(&self) -> u64 {
        self.start + self.duration
    }
}

/// Finds the trace, and prints it.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(show(options))
}

async fn show(options: &Options) -> anyhow::Result<()> {
    let (kind, name) = why::named(&options.object)?;
    let api = Api::open(&options.access).await.map_err(unreadable)?;
    let resources = Resources::read(&api).await.map_err(unreadable)?;
    let resource = resources.called(kind).with_context(|| format!("the API server has no resource named {kind:?}"))?;
    let waits = why::explain_one(&api, &resources, kind, name).await?;
    let jaeger = jaeger::Jaeger::find(options.jaeger.as_deref().filter(|url| !url.is_empty())).await?;
    let (id, spans, gap) = spans(options, &api, resource, name, jaeger.as_ref()).await?;
    match options.output {
        Output::Json => {
            let components = times::by_service(&spans);
            let all = json!({"trace": id, "spans": spans, "components": components, "gap": gap, "now": waits});
            terminal::line(serde_json::to_string_pretty(&all)?)
        }
        Output::Text => {
            let drawn = waterfall::draw(&spans, waterfall::width(), options.all);
            let gap = gap.map(|gap| format!("\n{gap}")).unwrap_or_default();
            terminal::line(terminal::plain(&format!("trace {id}{gap}\n\n{drawn}\n{}", now(&waits))))
        }
    }
}

/// Returns the trace ID, its spans by start time, and why some may be missing.
async fn spans(
    options: &Options,
    api: &Api,
    resource: &Resource,
    name: &str,
    jaeger: Option<&jaeger::Jaeger>,
) -> anyhow::Result<(String, Vec<Span>, Option<String>)> {
    let id = match (find::intent(api, resource, name).await.map_err(unreadable)?, jaeger) {
        (Some(id), _) => id,
        (None, Some(jaeger)) => jaeger.newest(resource, &api.namespace, name).await?,
        (None, None) => {
            bail!("the API server reports no trace for this object and Jaeger is not at {JAEGER}; use --jaeger")
        }
    };
    let mut spans = match jaeger {
        Some(jaeger) => jaeger.trace(&id).await?,
        None => Vec::new(),
    };
    let mut gap = None;
    if spans.is_empty() {
        (spans, gap) = own::trace(api, &options.state_dir, &id).await?;
    }
    if spans.is_empty() {
        bail!("trace {id} was not found; without Jaeger, only recent spans are available");
    }
    spans.sort_by_key(|span| (span.start, u64::MAX - span.duration));
    Ok((id, spans, gap))
}

fn now(waits: &Answer) -> String {
    match waits.component {
        trireme_diagnosis::Component::None => format!("status: {}", waits.sentence),
        component => format!("status: blocked by {component} ({}): {}", waits.reason, waits.sentence),
    }
}

fn unreadable(outcome: trireme_diagnosis::Outcome) -> anyhow::Error {
    anyhow::anyhow!("{outcome}")
}
