//! Initializes tracing, metrics and logging.

use std::str::FromStr;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

use crate::ids::IdSource;
use crate::processor::{self, Processor};
use crate::spans::Recent;
use crate::{environment, export, logs, names, prometheus, sampling, step};

/// How long a shutdown waits for the last spans to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Overrides the log filter, in `tracing`'s directive syntax. Span directives have no effect.
const LOG_ENV: &str = "TRIREME_LOG";

/// A telemetry setup error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The collector's address cannot be used.
    #[error("OTLP endpoint {endpoint:?}: {reason}")]
    Endpoint {
        /// The address as given.
        endpoint: String,
        /// The reason.
        reason: String,
    },
    /// The log level is invalid.
    #[error("log level {0:?}: {1}")]
    LogLevel(String, String),
    /// Another subscriber is already installed.
    #[error("telemetry is already set up in this process")]
    AlreadySet,
}

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(format!("unknown log format {other:?}: expected text or json")),
        }
    }
}

/// A process's identity and telemetry settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `service.name`: apiserver, store, controllers, scheduler, kubelet, proxy, network.
    pub service: String,
    /// `service.instance.id`: a node's or replica's name.
    pub instance: String,
    /// The collector's OTLP gRPC address (`http://127.0.0.1:4317`). Without it, spans are not exported.
    pub otlp_endpoint: Option<String>,
    /// The fraction of traces to sample, from 0 to 1.
    pub sampling: f64,
    /// The log format.
    pub log_format: LogFormat,
    /// A level (`info`) or `tracing` directives (`info,trireme_store=debug`).
    pub log_level: String,
}

impl Settings {
    /// The defaults: sample everything, export nothing, and log text at `info`.
    #[must_use]
    pub fn new(service: impl Into<String>) -> Self {
        Self {
            service: service.into(),
            instance: String::new(),
            otlp_endpoint: None,
            sampling: 1.0,
            log_format: LogFormat::default(),
            log_level: "info".to_owned(),
        }
    }
}

/// Keeps telemetry running, and flushes it when shut down or dropped.
#[derive(Debug)]
#[must_use = "telemetry stops when the guard is dropped"]
pub struct Guard {
    provider: Option<SdkTracerProvider>,
}

impl Guard {
    /// Flushes the remaining spans, waiting at most a few seconds.
    pub async fn shutdown(mut self) {
        if let Some(provider) = self.provider.take() {
            let _ = tokio::task::spawn_blocking(move || provider.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
        }
    }

    /// Sends the spans that have finished so far, and waits until they are sent.
    pub async fn flush(&self) {
        if let Some(provider) = self.provider.clone() {
            let _ = tokio::task::spawn_blocking(move || provider.force_flush()).await;
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(provider) = self.provider.take() {
            let _ = provider.shutdown_with_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// Initializes telemetry. Call it once, inside a tokio runtime that outlives the guard.
///
/// # Errors
/// The collector's address or the log level is malformed, or telemetry is already initialized. An unreachable collector
/// is not an error.
pub fn init(mut settings: Settings) -> Result<Guard, Error> {
    let mut warnings = environment::apply(&mut settings);
    warnings.extend(names::configure().err());
    prometheus::install();
    let (provider, processor) = provider(&settings)?;
    opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());

    let tracer = provider.tracer("trireme");
    let span_layer = tracing_opentelemetry::layer()
        .with_tracer(tracer.clone())
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_level(false)
        .with_tracked_inactivity(false)
        // Export only Trireme's spans, not those of HTTP and database libraries.
        .with_filter(Targets::new().with_target("trireme", LevelFilter::INFO));

    let format = match settings.log_format {
        LogFormat::Text => logs::Format::Text,
        LogFormat::Json => logs::Format::Json { service: settings.service.clone() },
    };
    // Log lines take their IDs from OpenTelemetry, so spans need not be formatted. The hint keeps the cheap filtering
    // by level enabled.
    let events = filter_fn(|metadata| metadata.is_event()).with_max_level_hint(LevelFilter::TRACE);
    let log_layer = tracing_subscriber::fmt::layer()
        .event_format(format)
        .with_writer(std::io::stderr)
        .with_filter(events.and(log_filter(&settings.log_level)?));

    let result = tracing_subscriber::registry().with(span_layer).with(log_layer).try_init();
    if result.is_err() {
        let _ = provider.shutdown();
        return Err(Error::AlreadySet);
    }
    processor::GLOBAL.get_or_init(|| processor);
    sampling::SAMPLER.get_or_init(|| sampling::sampler(settings.sampling));
    step::TRACER.get_or_init(|| tracer);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    tokio::spawn(prometheus::run_upkeep_loop());
    Ok(Guard { provider: Some(provider) })
}

fn provider(settings: &Settings) -> Result<(SdkTracerProvider, Processor), Error> {
    let resource = Resource::builder_empty()
        .with_attributes([
            KeyValue::new("service.namespace", "trireme"),
            KeyValue::new("service.instance.id", settings.instance.clone()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("process.pid", i64::from(std::process::id())),
        ])
        .with_attributes(clock_identity())
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_service_name(settings.service.clone())
        .build();
    let endpoint = settings.otlp_endpoint.as_deref().filter(|endpoint| !endpoint.is_empty());
    let collector = endpoint.map(|endpoint| export::processor(endpoint, &resource).map(Into::into)).transpose()?;
    let processor = Processor { recent: Recent::global().clone(), collector };
    let provider = SdkTracerProvider::builder()
        .with_id_generator(IdSource)
        .with_sampler(sampling::sampler(settings.sampling))
        .with_resource(resource)
        .with_span_processor(processor.clone())
        .build();
    Ok((provider, processor))
}

/// A reaction starts after the write that caused it has ended. Jaeger warns of clock skew for every such span, unless it
/// shares a host with its parent. Its two APIs compare different attributes for that. Containers share the kernel's clock
/// and its boot ID.
fn clock_identity() -> Vec<KeyValue> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    boot.iter().flat_map(|id| ["host.id", "ip"].map(|key| KeyValue::new(key, format!("boot-{id:.8}")))).collect()
}

/// Logs Trireme's crates at the requested level and libraries at `warn`. The exporter and the Raft library are
/// silenced, since they log every failed attempt to reach a collector or member. The store itself logs leader changes
/// and unreachable members.
fn log_filter(level: &str) -> Result<EnvFilter, Error> {
    let requested = std::env::var(LOG_ENV).ok().filter(|text| !text.is_empty()).unwrap_or_else(|| level.to_owned());
    let text = if requested.parse::<LevelFilter>().is_ok() {
        format!(
            "warn,trireme={requested},openraft=off,opentelemetry=off,opentelemetry_sdk=off,opentelemetry_otlp=off,opentelemetry-otlp=off"
        )
    } else {
        requested.clone()
    };
    EnvFilter::builder().parse(&text).map_err(|error| Error::LogLevel(requested, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_levels_and_directives() {
        assert!(log_filter("info").is_ok());
        assert!(log_filter("warn,trireme_store=trace").is_ok());
        assert!(log_filter("=;=").is_err());
    }
}
