//! Formats call errors as Go's HTTP client does, since users search for those texts and upstream's tests check them.

use std::error::Error;
use std::io;

use rustls::CertificateError;
use rustls_pki_types::ServerName;

/// Describes why a request to `address` got no response.
pub(super) fn reason(error: &(dyn Error + 'static), address: &str) -> String {
    let mut at = error;
    loop {
        if let Some(error) = at.downcast_ref::<rustls::Error>() {
            return tls(error);
        }
        if let Some(reason) = at.downcast_ref::<io::Error>().and_then(|error| dial(error.kind())) {
            return format!("dial tcp {address}: {reason}");
        }
        if at.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message) {
            return "EOF".to_owned();
        }
        if at.to_string() == "dns error" {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            return format!("dial tcp: lookup {host}: no such host");
        }
        match cause(at) {
            Some(cause) => at = cause,
            None => return at.to_string(),
        }
    }
}

/// Whether the peer reset the connection. A retry may reach another endpoint.
pub(super) fn is_reset(error: &(dyn Error + 'static)) -> bool {
    let mut at = Some(error);
    while let Some(error) = at {
        if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::ConnectionReset) {
            return true;
        }
        at = cause(error);
    }
    false
}

/// Returns an error's cause. An I/O error wraps errors that its `source` does not return.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}

fn dial(kind: io::ErrorKind) -> Option<&'static str> {
    Some(match kind {
        io::ErrorKind::ConnectionRefused => "connect: connection refused",
        io::ErrorKind::HostUnreachable => "connect: no route to host",
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable",
        io::ErrorKind::TimedOut => "i/o timeout",
        _ => return None,
    })
}

fn tls(error: &rustls::Error) -> String {
    let reason = match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "certificate signed by unknown authority".to_owned()
        }
        rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { expected, presented }) => {
            let expected = match expected {
                ServerName::DnsName(name) => name.as_ref().to_owned(),
                other => other.to_str().into_owned(),
            };
            match presented.is_empty() {
                true => format!("certificate is not valid for any names, but wanted to match {expected}"),
                false => format!("certificate is valid for {}, not {expected}", presented.join(", ")),
            }
        }
        rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        ) => "certificate has expired or is not yet valid".to_owned(),
        rustls::Error::InvalidMessage(_) => return "tls: first record does not look like a TLS handshake".to_owned(),
        other => return format!("tls: {other}"),
    };
    format!("tls: failed to verify certificate: x509: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_underlying_error() {
        let reported = |error: io::Error| reason(&io::Error::other(error), "10.0.0.1:443");
        let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let cause = "tls: failed to verify certificate: x509: certificate signed by unknown authority";
        assert_eq!(reported(io::Error::new(io::ErrorKind::InvalidData, unknown)), cause);
        let rejected = reported(io::ErrorKind::ConnectionRefused.into());
        assert_eq!(rejected, "dial tcp 10.0.0.1:443: connect: connection refused");
        assert_eq!(reported(io::Error::other("something else")), "something else");
    }
}
