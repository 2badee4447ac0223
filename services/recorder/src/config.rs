//! Flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use trireme_aggregation::AggregationArgs;
use trireme_client::ClientArgs;
use trireme_database::DatabaseArgs;
use trireme_machinery::quantity::Quantity;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;
use url::Url;

/// Records changes, Events, audit records and spans, and serves their history.
#[derive(Debug, Parser)]
#[command(name = "trireme-recorder", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(flatten)]
    pub(crate) database: DatabaseArgs,
    /// How long records are retained; at least 1m
    #[arg(long, value_name = "DURATION", default_value = "168h", value_parser = parse_retention)]
    pub(crate) retention: Duration,
    /// Approximate size of all records but spans, beyond which the oldest are deleted; at least 1Mi
    #[arg(long, value_name = "QUANTITY", default_value = "1Gi", value_parser = parse_size)]
    pub(crate) retention_size: i64,
    /// Approximate size of all spans, beyond which the oldest are deleted; at least 1Mi, or 0 to store none
    #[arg(long, value_name = "QUANTITY", default_value = "256Mi", value_parser = parse_size_or_zero)]
    pub(crate) span_retention_size: i64,
    /// External URL of the Jaeger UI, for links to traces
    #[arg(long, value_name = "URL", value_parser = parse_web_url)]
    pub(crate) jaeger_url: Option<String>,
    /// Port to serve the API and the audit webhook on
    #[arg(long, value_name = "PORT", default_value_t = 4444)]
    pub(crate) secure_port: u16,
    #[command(flatten)]
    pub(crate) aggregation: AggregationArgs,
    /// CA that signs the certificates of clients that read /metrics on the secure port
    #[arg(long, value_name = "FILE")]
    pub(crate) client_ca_file: Option<PathBuf>,
}

fn parse_retention(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?).filter(|age| age.as_secs() >= 60).ok_or_else(|| "must be at least 1m".to_owned())
}

fn parse_size(text: &str) -> Result<i64, String> {
    let bytes = Quantity::parse(text).map_err(|error| error.to_string())?.value();
    if bytes < 1 << 20 { Err("must be at least 1Mi".to_owned()) } else { Ok(bytes) }
}

fn parse_size_or_zero(text: &str) -> Result<i64, String> {
    if text == "0" { Ok(0) } else { parse_size(text) }
}

fn parse_web_url(text: &str) -> Result<String, String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("must start with http:// or https://")?;
    if url.password().is_some() || url.query().is_some() || url.fragment().is_some() {
        return Err("must have no password, query or fragment".to_owned());
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}
