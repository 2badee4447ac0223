//! Formats call errors as Go's HTTP client does, since users search for those texts and upstream's tests check them.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError};
use rustls_pki_types::ServerName;

/// Describes why a request to `address` got no response.
pub(super) fn describe(error: &(dyn Error + 'static), address: &str) -> String {
    let mut current = error;
    loop {
        if let Some(error) = current.downcast_ref::<rustls::Error>() {
            return tls_message(error);
        }
        if let Some(reason) = current.downcast_ref::<io::Error>().and_then(|error| dial_message(error.kind())) {
            return format!("dial tcp {address}: {reason}");
        }
        if current.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message) {
            return "EOF".to_owned();
        }
        if current.to_string() == "dns error" {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            return format!("dial tcp: lookup {host}: no such host");
        }
        match source_of(current) {
            Some(cause) => current = cause,
            None => return current.to_string(),
        }
    }
}

/// Whether an I/O error of this kind is among the causes.
pub(super) fn has_kind(error: &(dyn Error + 'static), kind: io::ErrorKind) -> bool {
    let mut current = Some(error);
    while let Some(error) = current {
        if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == kind) {
            return true;
        }
        current = source_of(error);
    }
    false
}

/// Returns an error's cause. An I/O error wraps errors that its `source` does not return.
fn source_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}

fn dial_message(kind: io::ErrorKind) -> Option<&'static str> {
    Some(match kind {
        io::ErrorKind::ConnectionRefused => "connect: connection refused",
        io::ErrorKind::HostUnreachable => "connect: no route to host",
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable",
        io::ErrorKind::TimedOut => "i/o timeout",
        _ => return None,
    })
}

fn tls_message(error: &rustls::Error) -> String {
    let reason = match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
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
        rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        // The alert does not say what the server lacks, and this is the one cause that Go's client would not meet.
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            return "remote error: tls: handshake failure (the server must offer AES-GCM or ChaCha20; CBC is refused)"
                .to_owned();
        }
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
        let message = |error: io::Error| describe(&io::Error::other(error), "10.0.0.1:443");
        let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let expected = "tls: failed to verify certificate: x509: certificate signed by unknown authority";
        assert_eq!(message(io::Error::new(io::ErrorKind::InvalidData, unknown)), expected);
        let refused = message(io::ErrorKind::ConnectionRefused.into());
        assert_eq!(refused, "dial tcp 10.0.0.1:443: connect: connection refused");
        let no_cipher = rustls::Error::AlertReceived(AlertDescription::HandshakeFailure);
        assert!(message(io::Error::other(no_cipher)).contains("CBC is refused"));
        assert_eq!(message(io::Error::other("something else")), "something else");
    }
}
