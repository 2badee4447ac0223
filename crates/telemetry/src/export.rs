//! Exporting spans to an OTLP collector over gRPC.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use opentelemetry_otlp::{WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanProcessor as _};
use parking_lot::Mutex;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};

use crate::{Error, environment};

/// How often finished spans are exported.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of one export, and also of a connection attempt, a TLS handshake and a ping.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// An export that finds the connection silent for this long sends a ping.
const PING_INTERVAL: Duration = Duration::from_secs(5);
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
    let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic().with_timeout(EXPORT_TIMEOUT);
    let inner = builder.with_channel(channel(url).map_err(invalid)?).build();
    let inner = inner.map_err(|error| invalid(error.to_string()))?;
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

/// A channel that abandons a silent connection. The exporter's own would keep it, so that every later export times out.
fn channel(url: String) -> Result<Channel, String> {
    let is_secure = url.starts_with("https://");
    let mut endpoint = Endpoint::from_shared(url)
        .map_err(|error| with_cause(&error))?
        .timeout(EXPORT_TIMEOUT)
        .connect_timeout(EXPORT_TIMEOUT)
        // There are no pings between exports, because collectors disconnect a client that sends them.
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(EXPORT_TIMEOUT);
    if is_secure {
        let tls = tls_config()?.timeout(EXPORT_TIMEOUT);
        endpoint = endpoint.tls_config(tls).map_err(|error| with_cause(&error))?;
    }
    Ok(endpoint.connect_lazy())
}

/// The message of a tonic error does not say what is wrong.
fn with_cause(error: &tonic::transport::Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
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
    use tokio::net::TcpListener;
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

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

    /// Keeps calling a server that accepts a connection and then says nothing, like a balancer whose backend is gone.
    async fn reconnects_after_silence(scheme: &str) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = HealthClient::new(channel(format!("{scheme}://{}", listener.local_addr().unwrap())).unwrap());
        tokio::spawn(async move {
            while client.check(HealthCheckRequest::default()).await.is_err() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });

        let _silent = listener.accept().await.unwrap();
        tokio::time::timeout(Duration::from_secs(60), listener.accept()).await.is_ok()
    }

    #[tokio::test]
    async fn a_silent_connection_is_replaced() {
        let (plain, secure) = tokio::join!(reconnects_after_silence("http"), reconnects_after_silence("https"));
        assert!(plain, "an open connection");
        assert!(secure, "a TLS handshake");
    }
}
