//! client-go's `rest_client_*` metrics. A gRPC call counts as the equivalent REST request.

use std::sync::Arc;
use std::time::Instant;

use metrics::SharedString;

use crate::config::Config;
use crate::error::Error;
use crate::transport::Request;

/// Records the requests to one API server.
#[derive(Debug, Clone)]
pub(crate) struct RequestMetrics {
    host: Arc<str>,
}

impl RequestMetrics {
    pub(crate) fn new(config: &Config) -> Self {
        Self { host: config.server[url::Position::BeforeHost..url::Position::AfterPort].into() }
    }

    pub(crate) fn record<T>(&self, request: &Request, result: &Result<T, Error>, started: Instant) {
        let (method, host) = (request.http_method(), || SharedString::from(Arc::clone(&self.host)));
        let code: SharedString = match result {
            Ok(_) if method == "POST" => "201".into(),
            Ok(_) => "200".into(),
            Err(error) => error.code().map_or("<error>".into(), |code| code.to_string().into()),
        };
        metrics::counter!("rest_client_requests_total", "code" => code, "host" => host(), "method" => method)
            .increment(1);
        if request.verb != "watch" {
            metrics::histogram!("rest_client_request_duration_seconds", "host" => host(), "verb" => method)
                .record(started.elapsed());
        }
    }
}
