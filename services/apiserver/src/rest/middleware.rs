//! Middleware for every response: headers for browsers, and occasionally closing the connection.

use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::http::{Method, Version};
use actix_web::{HttpRequest, HttpResponse};
use regex::Regex;

use super::draining::{ActiveRequest, Draining};
use crate::config::ListenerArgs;
use crate::contract::Request;

/// The allowed CORS methods, allowed headers and exposed headers: upstream's defaults.
const METHODS: &str = "POST, GET, OPTIONS, PUT, DELETE, PATCH";
const ALLOWED_HEADERS: &str =
    "Content-Type, Content-Length, Accept-Encoding, X-CSRF-Token, Authorization, X-Requested-With, If-Modified-Since";
const EXPOSED_HEADERS: &str = "Date";

/// The flag settings that apply to all responses.
pub(crate) struct Middleware {
    origins: Vec<Regex>,
    /// `Strict-Transport-Security`.
    transport: Option<HeaderValue>,
    /// The fraction of requests that close their connection.
    chance: f64,
    /// Rejects requests that arrive during shutdown, if that is enabled.
    draining: Option<Draining>,
}

// === impl Middleware ===

impl Middleware {
    /// Creates the middleware from the flags. `draining` signals when new requests are no longer admitted.
    pub(crate) fn new(args: &ListenerArgs, draining: Draining) -> Self {
        let directives = args.strict_transport_security_directives.join("; ");
        Self {
            origins: args.cors_allowed_origins.clone(),
            transport: HeaderValue::from_str(&directives).ok().filter(|value| !value.is_empty()),
            chance: args.goaway_chance,
            draining: args.shutdown_send_retry_after.then_some(draining),
        }
    }

    /// Whether clients are ever forced to reconnect.
    pub(super) fn retires(&self) -> bool {
        self.chance > 0.0 || self.draining.is_some()
    }

    /// Admits a request, or rejects it because the server is shutting down.
    pub(super) fn enter(&self, http: &HttpRequest, request: &Request) -> Result<Option<ActiveRequest>, HttpResponse> {
        if self.chance > 0.0 && rand::random::<f64>() < self.chance {
            trireme_https::retire(http);
        }
        let Some(draining) = &self.draining else { return Ok(None) };
        draining.enter(request).map(Some).ok_or_else(|| {
            trireme_https::retire(http);
            let mut response = HttpResponse::TooManyRequests();
            response
                .insert_header((header::RETRY_AFTER, "5"))
                .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
            if http.version() < Version::HTTP_2 {
                response.force_close();
            }
            let reason = "The apiserver is shutting down, please try again later.\n";
            response.content_type("text/plain; charset=utf-8").body(reason)
        })
    }

    /// Whether this is a CORS preflight request.
    pub(super) fn is_preflight(&self, http: &HttpRequest) -> bool {
        *http.method() == Method::OPTIONS && self.origin(http).is_some()
    }

    /// The additional headers for the response.
    pub(super) fn headers(&self, http: &HttpRequest) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        if let Some(directives) = &self.transport {
            headers.push((header::STRICT_TRANSPORT_SECURITY, directives.clone()));
        }
        if let Some(origin) = self.origin(http) {
            headers.extend([
                (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()),
                (header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS)),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED_HEADERS)),
                (header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS)),
                (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")),
            ]);
        }
        headers
    }

    /// The request's origin, if it is allowed.
    fn origin<'a>(&self, http: &'a HttpRequest) -> Option<&'a HeaderValue> {
        if self.origins.is_empty() {
            return None;
        }
        let origin = http.headers().get(header::ORIGIN)?;
        let name = origin.to_str().ok()?;
        self.origins.iter().any(|allowed| allowed.is_match(name)).then_some(origin)
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;
    use clap::Parser as _;

    use super::*;
    use crate::config::Config;

    fn middleware(flags: &[&str]) -> Middleware {
        let config = Config::try_parse_from([&["trireme-apiserver"][..], flags].concat()).unwrap();
        Middleware::new(&config.listeners, Draining::default())
    }

    /// Based on upstream's `TestCORSAllowedOrigins` and `TestWithHSTS`.
    #[test]
    fn cors_allows_configured_origins() {
        let requests = |origin: &str| TestRequest::default().insert_header((header::ORIGIN, origin)).to_http_request();
        let open = middleware(&[r"--cors-allowed-origins=//example\.com(:|$)"]);
        for (origin, may) in [
            ("http://example.com", true),
            ("https://example.com:8443", true),
            ("http://not-example.com", false),
            ("http://example.com.evil.org", false),
        ] {
            let headers = open.headers(&requests(origin));
            assert_eq!(headers.len(), if may { 5 } else { 0 }, "{origin}");
            assert!(!may || headers[0].1 == origin);
            assert!(middleware(&[]).headers(&requests(origin)).is_empty());
        }
        let strict = middleware(&["--strict-transport-security-directives=max-age=31536000,includeSubDomains,preload"]);
        let expected = HeaderValue::from_static("max-age=31536000; includeSubDomains; preload");
        assert_eq!(strict.headers(&requests("x")), [(header::STRICT_TRANSPORT_SECURITY, expected)]);
    }

    #[test]
    fn tracks_connections_only_if_goaway_is_enabled() {
        assert!(!middleware(&["--goaway-chance=0", "--shutdown-delay-duration=1s"]).retires());
        assert!(
            middleware(&["--goaway-chance=0.01"]).retires() && middleware(&["--shutdown-send-retry-after"]).retires()
        );
    }

    #[test]
    fn cors_headers_go_only_to_allowed_origins() {
        let open = middleware(&["--cors-allowed-origins=^https://a$"]);
        let requests = |method, origin: &str| {
            let requested = TestRequest::default().method(method).insert_header((header::ORIGIN, origin));
            open.is_preflight(&requested.to_http_request())
        };
        assert!(requests(Method::OPTIONS, "https://a"));
        assert!(!requests(Method::OPTIONS, "https://b") && !requests(Method::GET, "https://a"));
    }
}
