//! The HTTP client of `object_store`, on the hyper and rustls of this workspace.

use std::{io, path::Path, time::Duration};

use http_body_util::{BodyExt as _, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
    },
};
use rustls::{ClientConfig, RootCertStore};
use trireme_service::tls::{self, CaBundle, Https, HttpsConnector};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a request without a body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest upload that does not time out.
const MIN_BYTES_PER_SECOND: u64 = 32 << 10;
/// Much more than a page of a listing.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

#[derive(Debug, Clone)]
pub(super) struct Transport(Client<HttpsConnector, HttpRequestBody>);

impl Transport {
    /// Trusts only the CAs in `ca_file`, or else the system's.
    pub(super) fn new(ca_file: Option<&Path>) -> anyhow::Result<Self> {
        let config = match ca_file {
            Some(file) => ClientConfig::clone(&*tls::client_config(&CaBundle::from_file(file)?, None, &[])?),
            None => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                let builder =
                    ClientConfig::builder_with_provider(tls::provider()).with_safe_default_protocol_versions()?;
                builder.with_root_certificates(roots).with_no_client_auth()
            }
        };
        let connector =
            Https { name: None, connect_timeout: CONNECT_TIMEOUT, plain: true, http2: false }.connector(config)?;
        Ok(Self(Client::builder(TokioExecutor::new()).build(connector)))
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.request(request).await.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            // hyper's own message lacks the cause.
            HttpError::new(kind, io::Error::other(format!("{:#}", anyhow::Error::from(error))))
        })?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| HttpError::new_boxed(HttpErrorKind::Interrupted, error))?;
        Ok(HttpResponse::from_parts(head, body.to_bytes().into()))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let timeout =
            REQUEST_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 / MIN_BYTES_PER_SECOND);
        let response = tokio::time::timeout(timeout, self.exchange(request)).await;
        response.map_err(|_| HttpError::new(HttpErrorKind::Timeout, io::Error::other("the request timed out")))?
    }
}
