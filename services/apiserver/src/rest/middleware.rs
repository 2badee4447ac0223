//! Middleware for every response: headers for browsers, and occasionally closing the connection.

use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::http::{Method, Version};
use actix_web::{HttpRequest, HttpResponse};
use regex::Regex;

use super::draining::{ActiveRequest, Drain};
use crate::config::ListenerArgs;
use crate::types::Request;

/// The allowed CORS methods, allowed headers and exposed headers: upstream's defaults.
const ALLOWED_METHODS: &str = "POST, GET, OPTIONS, PUT, DELETE, PATCH";
const ALLOWED_HEADERS: &str =
    "Content-Type, Content-Length, Accept-Encoding, X-CSRF-Token, Authorization, X-Requested-With, If-Modified-Since";
const EXPOSED_HEADERS: &str = "Date";

/// The flag settings that apply to all responses.
pub(crate) struct Middleware {
    origins: Vec<Regex>,
    /// `Strict-Transport-Security`.
    hsts: Option<HeaderValue>,
    /// The fraction of requests that close their connection.
    goaway_chance: f64,
    /// Rejects requests that arrive during shutdown, if that is enabled.
    drain: Option<Drain>,
}

// === impl Middleware ===

impl Middleware {
    /// Creates the middleware from the flags. `drain` signals when new requests are no longer admitted.
    pub(crate) fn new(args: &ListenerArgs, drain: Drain) -> Self {
        let directives = args.strict_transport_security_directives.join("; ");
        Self {
            origins: args.cors_allowed_origins.clone(),
            hsts: HeaderValue::from_str(&directives).ok().filter(|value| !value.is_empty()),
            goaway_chance: args.goaway_chance,
            drain: args.shutdown_send_retry_after.then_some(drain),
        }
    }

    /// Whether clients are ever forced to reconnect.
    pub(super) fn sends_goaway(&self) -> bool {
        self.goaway_chance > 0.0 || self.drain.is_some()
    }

    /// Admits a request, or rejects it because the server is shutting down.
    pub(super) fn admit(&self, http: &HttpRequest, request: &Request) -> Result<Option<ActiveRequest>, HttpResponse> {
        if self.goaway_chance > 0.0 && rand::random::<f64>() < self.goaway_chance {
            trireme_https::send_goaway(http);
        }
        let Some(drain) = &self.drain else { return Ok(None) };
        drain.admit(request).map(Some).ok_or_else(|| {
            trireme_https::send_goaway(http);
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
        *http.method() == Method::OPTIONS && self.allowed_origin(http).is_some()
    }

    /// The additional headers for the response.
    pub(super) fn headers(&self, http: &HttpRequest) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        if let Some(directives) = &self.hsts {
            headers.push((header::STRICT_TRANSPORT_SECURITY, directives.clone()));
        }
        if let Some(origin) = self.allowed_origin(http) {
            headers.extend([
                (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()),
                (header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(ALLOWED_METHODS)),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED_HEADERS)),
                (header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS)),
                (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")),
            ]);
        }
        headers
    }

    /// The request's origin, if it is allowed.
    fn allowed_origin<'a>(&self, http: &'a HttpRequest) -> Option<&'a HeaderValue> {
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
        Middleware::new(&config.listeners, Drain::default())
    }

    /// Based on upstream's `TestCORSAllowedOrigins` and `TestWithHSTS`.
    #[test]
    fn cors_allows_configured_origins() {
        let request_from =
            |origin: &str| TestRequest::default().insert_header((header::ORIGIN, origin)).to_http_request();
        let cors = middleware(&[r"--cors-allowed-origins=//example\.com(:|$)"]);
        for (origin, allowed) in [
            ("http://example.com", true),
            ("https://example.com:8443", true),
            ("http://not-example.com", false),
            ("http://example.com.evil.org", false),
        ] {
            let headers = cors.headers(&request_from(origin));
            assert_eq!(headers.len(), if allowed { 5 } else { 0 }, "{origin}");
            assert!(!allowed || headers[0].1 == origin);
            assert!(middleware(&[]).headers(&request_from(origin)).is_empty());
        }
        let strict = middleware(&["--strict-transport-security-directives=max-age=31536000,includeSubDomains,preload"]);
        let expected = HeaderValue::from_static("max-age=31536000; includeSubDomains; preload");
        assert_eq!(strict.headers(&request_from("x")), [(header::STRICT_TRANSPORT_SECURITY, expected)]);
    }

    #[test]
    fn sends_goaway_only_if_enabled() {
        assert!(!middleware(&["--goaway-chance=0", "--shutdown-delay-duration=1s"]).sends_goaway());
        assert!(
            middleware(&["--goaway-chance=0.01"]).sends_goaway()
                && middleware(&["--shutdown-send-retry-after"]).sends_goaway()
        );
    }

    #[test]
    fn preflight_requires_options_and_an_allowed_origin() {
        let cors = middleware(&["--cors-allowed-origins=^https://a$"]);
        let is_preflight = |method, origin: &str| {
            let request = TestRequest::default().method(method).insert_header((header::ORIGIN, origin));
            cors.is_preflight(&request.to_http_request())
        };
        assert!(is_preflight(Method::OPTIONS, "https://a"));
        assert!(!is_preflight(Method::OPTIONS, "https://b") && !is_preflight(Method::GET, "https://a"));
    }
}
