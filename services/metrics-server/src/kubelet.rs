//! Fetches a kubelet's resource metrics.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use jiff::Timestamp;
use trireme_service::connect::Pool;
use trireme_service::tasks;
use trireme_service::tls::{self, CaBundle, Https, Identity};

use crate::config::Args;
use crate::samples::Samples;

/// Enough for about 10,000 containers.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// A client for all kubelets. Clones share their connections.
#[derive(Clone)]
pub(crate) struct KubeletClient {
    http: Pool,
    timeout: Duration,
}

impl KubeletClient {
    pub(crate) fn new(args: &Args) -> anyhow::Result<Self> {
        let ca_bundle = CaBundle::from_file(&args.kubelet_certificate_authority)?;
        let identity = Identity::from_files(&args.kubelet_client_certificate, &args.kubelet_client_key)?;
        let tls = tls::client_config(&ca_bundle, Some(&identity), &[])?;
        let timeout = args.kubelet_request_timeout;
        let connector =
            Https { name: None, connect_timeout: timeout, plain: false, http2: false }.connector((*tls).clone())?;
        Ok(Self { http: Pool::new(connector), timeout })
    }

    /// Scrapes the kubelet at `host:port`.
    pub(crate) async fn scrape(&self, address: &str) -> anyhow::Result<Samples> {
        let url = format!("https://{address}/metrics/resource");
        let body = tokio::time::timeout(self.timeout, self.get(&url)).await;
        let body = body.with_context(|| format!("no response within {:?}", self.timeout)).flatten().context(url)?;
        let now = Timestamp::now();
        tasks::blocking(move || Samples::parse(&String::from_utf8_lossy(&body), now)).await?
    }

    async fn get(&self, url: &str) -> anyhow::Result<Bytes> {
        let response = self.http.request(http::Request::get(url).body(Full::default())?).await?;
        ensure!(response.status().is_success(), "request failed with status {}", response.status());
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        Ok(body.map_err(|error| anyhow!("failed to read the response: {error}"))?.to_bytes())
    }
}
