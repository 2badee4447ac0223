//! Listener flags: TLS settings, headers for browsers and load balancers, and shutdown.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use regex::Regex;
use trireme_service::args::parse_duration;

/// Connection and serving flags that apply to all requests.
#[derive(Debug, Clone, Args)]
pub(crate) struct ListenerArgs {
    /// Minimum TLS version.
    #[arg(long, default_value = "VersionTLS12", value_parser = ["VersionTLS12", "VersionTLS13"])]
    pub(crate) tls_min_version: String,
    /// TLS 1.2 cipher suites, by their Go names. Defaults to all supported. TLS 1.3 suites are not configurable.
    #[arg(long, value_delimiter = ',')]
    pub(crate) tls_cipher_suites: Vec<String>,
    /// Key exchange groups, as numeric Go crypto/tls CurveID values. Defaults to all supported.
    #[arg(long, value_delimiter = ',')]
    pub(crate) tls_curve_preferences: Vec<u16>,
    /// An additional certificate, selected by SNI: cert,key or cert,key:name,*.name. May be repeated.
    #[arg(long, value_parser = NamedCertKey::parse)]
    pub(crate) tls_sni_cert_key: Vec<NamedCertKey>,
    /// Serve only HTTP/1.1.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) disable_http2_serving: bool,
    /// Set SO_REUSEPORT, so that several servers can listen on one port.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) permit_port_sharing: bool,

    /// Host name at which external clients reach this server. Defaults to the advertised address.
    #[arg(long)]
    pub(crate) external_hostname: Option<String>,
    /// Allowed CORS origins, as regular expressions.
    #[arg(long, value_delimiter = ',', value_parser = parse_origin)]
    pub(crate) cors_allowed_origins: Vec<Regex>,
    /// HSTS directives: max-age=seconds, includeSubDomains, preload.
    #[arg(long, value_delimiter = ',', value_parser = parse_hsts_directive)]
    pub(crate) strict_transport_security_directives: Vec<String>,
    /// Fraction of HTTP/2 requests that get a GOAWAY, so that a load balancer can redistribute clients; at most 0.02.
    #[arg(long, default_value_t = 0.0, value_parser = parse_goaway_chance)]
    pub(crate) goaway_chance: f64,
    /// Bytes per second, in each direction, for exec, attach, port-forward and upgraded proxy connections; 0 means no
    /// limit.
    #[arg(long, default_value_t = 0)]
    pub(crate) max_connection_bytes_per_sec: u64,

    /// Time after startup during which /livez treats unfinished startup hooks as passed.
    #[arg(long, default_value = "0s", value_parser = parse_duration)]
    pub(crate) livez_grace_period: Duration,
    /// Time to keep serving after a termination signal while /readyz fails.
    #[arg(long, default_value = "0s", value_parser = parse_duration)]
    pub(crate) shutdown_delay_duration: Duration,
    /// After --shutdown-delay-duration, reject new requests with 429 until those in flight have finished.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) shutdown_send_retry_after: bool,
}

/// An SNI certificate and the names it is served for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedCertKey {
    /// The certificate file.
    pub(crate) cert: PathBuf,
    /// The key file.
    pub(crate) key: PathBuf,
    /// The names, whose first label may be `*`. If empty, the certificate's own names are used.
    pub(crate) names: Vec<String>,
}

// === impl NamedCertKey ===

impl NamedCertKey {
    fn parse(text: &str) -> Result<Self, String> {
        let (files, names) = match text.split_once(':') {
            Some((_, names)) if names.trim().is_empty() => return Err("empty names list is not allowed".to_owned()),
            Some((files, names)) => (files, names.split(',').map(|name| name.trim().to_owned()).collect()),
            None => (text, Vec::new()),
        };
        if let Some(address) = names.iter().find(|name| name.parse::<IpAddr>().is_ok()) {
            return Err(format!("{address}: SNI selects certificates by host name, not by IP address"));
        }
        let files: Vec<&str> = files.split(',').map(str::trim).collect();
        match files.as_slice() {
            [cert, key] => Ok(Self { cert: PathBuf::from(cert), key: PathBuf::from(key), names }),
            _ => Err("expected comma separated certificate and key file paths".to_owned()),
        }
    }
}

fn parse_origin(text: &str) -> Result<Regex, String> {
    let contains_any = |anchors: [&str; 2]| anchors.into_iter().any(|anchor| text.contains(anchor));
    let expression = Regex::new(text).map_err(|reason| reason.to_string())?;
    // Otherwise a longer host name owned by someone else would match.
    match contains_any(["^", "//"]) && contains_any(["$", ":"]) {
        true => Ok(expression),
        false => Err("regular expression does not pin to start/end of host in the origin header".to_owned()),
    }
}

fn parse_hsts_directive(text: &str) -> Result<String, String> {
    let is_max_age = text.strip_prefix("max-age=").is_some_and(|age| !age.contains('='));
    match is_max_age || matches!(text, "includeSubDomains" | "preload") {
        true => Ok(text.to_owned()),
        false => Err("allowed values: max-age=expireTime, includeSubDomains, preload".to_owned()),
    }
}

fn parse_goaway_chance(text: &str) -> Result<f64, String> {
    let chance = text.parse().ok().filter(|chance| (0.0..=0.02).contains(chance));
    chance.ok_or_else(|| "can not be less than 0 or greater than 0.02".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::config::Config;

    fn listeners(flag: &str) -> Result<ListenerArgs, String> {
        let config = Config::try_parse_from(["trireme-apiserver", flag]).map_err(|error| error.to_string())?;
        Ok(config.listeners)
    }

    #[test]
    fn parses_sni_certificates_like_upstream() {
        let pair = |names: &[&str]| NamedCertKey {
            cert: "a.crt".into(),
            key: "a.key".into(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        for (text, names) in [("a.crt,a.key", &[][..]), ("a.crt, a.key: *.foo.com, foo.com", &["*.foo.com", "foo.com"])]
        {
            assert_eq!(listeners(&format!("--tls-sni-cert-key={text}")).unwrap().tls_sni_cert_key, [pair(names)]);
        }
    }

    /// The values that upstream rejects, and two that are unsupported here.
    #[test]
    fn rejects_invalid_values() {
        for (flag, reason) in [
            ("--tls-sni-cert-key=a", "expected comma separated certificate and key file paths"),
            ("--tls-sni-cert-key=a,b:", "empty names list is not allowed"),
            ("--tls-sni-cert-key=a,b:::1", "not by IP address"),
            ("--tls-min-version=VersionTLS10", "VersionTLS12"),
            ("--goaway-chance=0.5", "can not be less than 0 or greater than 0.02"),
            ("--goaway-chance=NaN", "can not be less than 0 or greater than 0.02"),
            ("--cors-allowed-origins=example.com", "does not pin to start/end of host"),
            ("--cors-allowed-origins=^($", "unclosed group"),
            ("--strict-transport-security-directives=x", "allowed values: max-age=expireTime"),
        ] {
            let error = listeners(flag).unwrap_err();
            assert!(error.contains(reason), "{flag}: {error}");
        }
        assert_eq!(
            listeners(r"--cors-allowed-origins=//example\.com(:|$),^https://b$").unwrap().cors_allowed_origins.len(),
            2
        );
    }
}
