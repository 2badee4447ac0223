//! Exporting spans to an OTLP collector over gRPC.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use opentelemetry_otlp::{WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter};
use tonic::transport::{Certificate, ClientTlsConfig};

use crate::{Error, environment};

/// How often finished spans are exported.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of one export.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// How many finished spans may wait for export; more are dropped.
const MAX_QUEUE_SIZE: usize = 8192;

/// A processor that exports to `endpoint` in batches. An endpoint without a scheme is plain HTTP.
pub(crate) fn processor(endpoint: &str) -> Result<BatchSpanProcessor, Error> {
    let invalid = |reason: String| Error::Endpoint { endpoint: endpoint.to_owned(), reason };
    let url = if endpoint.contains("://") { endpoint.to_owned() } else { format!("http://{endpoint}") };
    let mut builder = opentelemetry_otlp::SpanExporter::builder().with_tonic().with_timeout(EXPORT_TIMEOUT);
    if url.starts_with("https://") {
        builder = builder.with_tls_config(tls_config().map_err(invalid)?);
    }
    let inner = builder.with_endpoint(url).build().map_err(|error| invalid(error.to_string()))?;
    let batch_config = BatchConfigBuilder::default()
        .with_scheduled_delay(EXPORT_INTERVAL)
        .with_max_queue_size(MAX_QUEUE_SIZE)
        .with_max_export_batch_size(512)
        .build();
    let exporter = LogOutages { inner, failing: AtomicBool::new(false) };
    Ok(BatchSpanProcessor::builder(exporter).with_batch_config(batch_config).build())
}

/// Trusts the CA in `OTEL_EXPORTER_OTLP_CERTIFICATE`, or else the system's CAs.
fn tls_config() -> Result<ClientTlsConfig, String> {
    let Some(file) = environment::exporter_option("CERTIFICATE") else {
        return Ok(ClientTlsConfig::new().with_native_roots());
    };
    let pem = std::fs::read(&file).map_err(|error| format!("failed to read the CA file {file}: {error}"))?;
    Ok(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)))
}

/// Logs the start and the end of an outage, not every failed batch.
#[derive(Debug)]
struct LogOutages {
    inner: opentelemetry_otlp::SpanExporter,
    failing: AtomicBool,
}

impl SpanExporter for LogOutages {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.inner.export(batch).await;
        match (&result, self.failing.swap(result.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => {
                tracing::warn!(%error, "failed to export spans; dropping them until the OTLP collector responds");
            }
            (Ok(()), true) => tracing::info!("span export resumed"),
            _ => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}
