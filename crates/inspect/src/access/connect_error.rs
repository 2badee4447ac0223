//! Classifies connection errors.

use std::error::Error;

use trireme_diagnosis::Outcome;

/// Builds an outcome from the full error text.
type Classifier = fn(String) -> Outcome;

/// Known error texts, most specific first.
const PATTERNS: [(&str, Classifier); 16] = [
    ("not valid for name", Outcome::Misnamed),
    ("certificate expired", Outcome::Outdated),
    ("not valid yet", Outcome::Premature),
    ("UnknownIssuer", Outcome::Distrust),
    ("invalid peer certificate", Outcome::Distrust),
    ("CaUsedAsEndEntity", Outcome::Distrust),
    ("UnknownCA", Outcome::Distrust),
    ("BadCertificate", Outcome::Distrust),
    ("CertificateExpired", Outcome::Distrust),
    ("lookup address", Outcome::NoSuchHost),
    ("dns error", Outcome::NoSuchHost),
    ("InvalidContentType", Outcome::Stranger),
    ("corrupt message", Outcome::Stranger),
    ("invalid HTTP", Outcome::Stranger),
    ("timed out", Outcome::Silence),
    ("deadline has elapsed", Outcome::Silence),
];

/// Classifies a client error.
pub(super) fn classify(error: &dyn Error) -> Outcome {
    let text = error_chain(error);
    let matched = PATTERNS.iter().find(|(pattern, _)| text.contains(pattern));
    matched.map_or(Outcome::NoConnection as Classifier, |(_, outcome)| *outcome)(text)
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
    use std::{io, time::Duration};

    use rustls::CertificateError;
    use rustls_pki_types::{ServerName, UnixTime};

    use super::*;

    #[test]
    fn connection_errors_are_classified() {
        let classified = |text: &str| classify(&io::Error::other(text.to_owned()));
        assert!(matches!(classified("invalid peer certificate: UnknownIssuer"), Outcome::Distrust(_)));
        assert!(
            matches!(classified("received fatal alert: CertificateExpired"), Outcome::Distrust(_)),
            "the server rejected the client certificate"
        );
        assert!(matches!(classified("dns error: failed to lookup address information"), Outcome::NoSuchHost(_)));
        assert!(matches!(classified("received corrupt message of type InvalidContentType"), Outcome::Stranger(_)));
        assert!(matches!(classified("tcp connect error: Connection refused (os error 111)"), Outcome::NoConnection(_)));
    }

    /// The messages are those of the library that verifies the certificate.
    #[test]
    fn certificate_errors_are_classified() {
        let classified = |error| classify(&io::Error::other(rustls::Error::InvalidCertificate(error)));
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expected = ServerName::try_from("balancer").unwrap();
        let wrong_name = CertificateError::NotValidForNameContext { expected, presented: vec!["localhost".to_owned()] };
        assert!(matches!(classified(wrong_name), Outcome::Misnamed(_)));
        let expired = CertificateError::ExpiredContext { time: at(2), not_after: at(1) };
        assert!(matches!(classified(expired), Outcome::Outdated(_)));
        let not_yet_valid = CertificateError::NotValidYetContext { time: at(1), not_before: at(2) };
        assert!(matches!(classified(not_yet_valid), Outcome::Premature(_)));
        assert!(matches!(classified(CertificateError::UnknownIssuer), Outcome::Distrust(_)));
    }
}
