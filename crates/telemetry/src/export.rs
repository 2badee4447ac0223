//! Exporting spans to an OTLP collector over gRPC.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use opentelemetry_otlp::{WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanProcessor as _};
use parking_lot::Mutex;
use tonic::transport::{Certificate, ClientTlsConfig};

use crate::{Error, environment};

/// How often finished spans are exported.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of one export.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How many finished spans may wait for export; more are dropped.
const MAX_QUEUE_SIZE: usize = 8192;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// In a longer outage, a batch that fails is dropped.
const MAX_RETRY_TIME: Duration = Duration::from_secs(120);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Keeps an outage from delaying the exit.
pub(crate) fn stop_retrying() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

/// A processor that exports to `endpoint` in batches. An endpoint without a scheme is plain HTTP.
pub(crate) fn processor(endpoint: &str, resource: &Resource) -> Result<BatchSpanProcessor, Error> {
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
    let exporter = Retry { inner, failing_since: Mutex::default() };
    let mut processor = BatchSpanProcessor::builder(exporter).with_batch_config(batch_config).build();
    processor.set_resource(resource);
    Ok(processor)
}

/// Trusts the CA in `OTEL_EXPORTER_OTLP_CERTIFICATE`, or else the system's CAs.
fn tls_config() -> Result<ClientTlsConfig, String> {
    let Some(file) = environment::exporter_option("CERTIFICATE") else {
        return Ok(ClientTlsConfig::new().with_native_roots());
    };
    let pem = std::fs::read(&file).map_err(|error| format!("failed to read the CA file {file}: {error}"))?;
    Ok(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)))
}

/// Repeats a failed export, while later spans wait in the processor's queue. Logs the start and the end of an outage.
#[derive(Debug)]
struct Retry<E> {
    inner: E,
    failing_since: Mutex<Option<Instant>>,
}

impl<E: SpanExporter> SpanExporter for Retry<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        while let Err(error) = self.inner.export(batch.clone()).await {
            let since = *self.failing_since.lock().get_or_insert_with(|| {
                tracing::warn!(%error, "failed to export spans; retrying for two minutes");
                Instant::now()
            });
            if since.elapsed() > MAX_RETRY_TIME || IS_STOPPING.load(Ordering::Relaxed) {
                return Err(error);
            }
            // The processor has a thread of its own, without a runtime.
            std::thread::sleep(RETRY_INTERVAL);
        }
        if self.failing_since.lock().take().is_some() {
            tracing::info!("span export resumed");
        }
        Ok(())
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_sdk::error::OTelSdkError;

    use super::*;

    /// Fails this many more times.
    #[derive(Debug)]
    struct Outage(Mutex<u8>);

    impl SpanExporter for Outage {
        async fn export(&self, _: Vec<SpanData>) -> OTelSdkResult {
            let mut left = self.0.lock();
            left.checked_sub(1).map_or(Ok(()), |fewer| {
                *left = fewer;
                Err(OTelSdkError::Timeout(EXPORT_TIMEOUT))
            })
        }
    }

    #[tokio::test]
    async fn a_batch_outlasts_a_short_outage_but_does_not_delay_the_exit() {
        let exporter = || Retry { inner: Outage(2.into()), failing_since: Mutex::default() };
        assert!(exporter().export(Vec::new()).await.is_ok());
        stop_retrying();
        assert!(exporter().export(Vec::new()).await.is_err());
    }
}
