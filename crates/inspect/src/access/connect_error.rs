//! Classifies connection errors.

use std::{error::Error, io, iter};

use rustls::{AlertDescription, CertificateError};
use trireme_diagnosis::Outcome;

/// Classifies a client error by the first of its causes that is known.
pub(super) fn classify(error: &(dyn Error + 'static)) -> Outcome {
    let text = error_chain(error);
    for cause in iter::successors(Some(error), |error| cause_of(*error)) {
        if let Some(tls) = cause.downcast_ref::<rustls::Error>() {
            return classify_tls(tls, text);
        }
        if is_timeout(cause) {
            return Outcome::Timeout(text);
        }
        if cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
            return Outcome::NotAnApiServer(text);
        }
    }

    // Neither hyper nor the standard library has a type for a failed lookup.
    if text.contains("dns error") { Outcome::NoSuchHost(text) } else { Outcome::NoConnection(text) }
}

/// The next error in the chain. The `source` of an I/O error skips the error that it wraps.
fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

fn is_timeout(error: &(dyn Error + 'static)) -> bool {
    error.is::<tokio::time::error::Elapsed>()
        || error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
        || error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_timeout)
}

fn classify_tls(error: &rustls::Error, text: String) -> Outcome {
    match error {
        rustls::Error::InvalidCertificate(reason) => match reason {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Outcome::WrongServerName(text)
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Outcome::CertificateExpired(text),
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                Outcome::CertificateNotYetValid(text)
            }
            _ => Outcome::UntrustedCertificate(text),
        },
        // The server has rejected the client's certificate.
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::CertificateExpired,
        ) => Outcome::UntrustedCertificate(text),
        rustls::Error::InvalidMessage(_) => Outcome::NotAnApiServer(text),
        _ => Outcome::NoConnection(text),
    }
}

/// Formats an error with its sources, without repetition.
pub(super) fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls_pki_types::{ServerName, UnixTime};

    use super::*;

    #[test]
    fn connection_errors_are_classified() {
        // The TLS connector wraps the I/O error of a handshake in another one.
        let tls = |error: rustls::Error| classify(&io::Error::other(io::Error::other(error)));
        assert!(matches!(tls(CertificateError::UnknownIssuer.into()), Outcome::UntrustedCertificate(_)));
        let rejection = rustls::Error::AlertReceived(AlertDescription::CertificateExpired);
        assert!(matches!(tls(rejection), Outcome::UntrustedCertificate(_)));
        assert!(matches!(tls(rustls::InvalidMessage::InvalidContentType.into()), Outcome::NotAnApiServer(_)));

        let lookup = io::Error::other("dns error: failed to lookup address information");
        assert!(matches!(classify(&lookup), Outcome::NoSuchHost(_)));
        assert!(matches!(classify(&io::Error::from(io::ErrorKind::TimedOut)), Outcome::Timeout(_)));
        assert!(matches!(classify(&io::Error::from(io::ErrorKind::ConnectionRefused)), Outcome::NoConnection(_)));
    }

    #[test]
    fn certificate_errors_are_classified() {
        let classified = |error| classify(&io::Error::other(rustls::Error::InvalidCertificate(error)));
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expected = ServerName::try_from("balancer").unwrap();
        let wrong_name = CertificateError::NotValidForNameContext { expected, presented: vec!["localhost".to_owned()] };
        assert!(matches!(classified(wrong_name), Outcome::WrongServerName(_)));
        let expired = CertificateError::ExpiredContext { time: at(2), not_after: at(1) };
        assert!(matches!(classified(expired), Outcome::CertificateExpired(_)));
        let not_yet_valid = CertificateError::NotValidYetContext { time: at(1), not_before: at(2) };
        assert!(matches!(classified(not_yet_valid), Outcome::CertificateNotYetValid(_)));
        assert!(matches!(classified(CertificateError::UnknownIssuer), Outcome::UntrustedCertificate(_)));
    }
}
