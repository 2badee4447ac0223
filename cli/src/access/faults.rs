//! Classifies connection errors.

use std::error::Error;

use trireme_diagnosis::Outcome;

/// Builds an outcome from the full error text.
type Meaning = fn(String) -> Outcome;

/// Known error texts, most specific first.
const KNOWN: [(&str, Meaning); 16] = [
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
pub(super) fn judge(error: &dyn Error) -> Outcome {
    let text = whole(error);
    let known = KNOWN.iter().find(|(words, _)| text.contains(words));
    known.map_or(Outcome::NoConnection as Meaning, |(_, outcome)| *outcome)(text)
}

/// Formats an error with its sources, without repetition.
pub(super) fn whole(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let said = cause.to_string();
        if !text.contains(&said) {
            text = format!("{text}: {said}");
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
    fn what_the_layers_say_is_told_apart() {
        let judged = |text: &str| judge(&io::Error::other(text.to_owned()));
        assert!(matches!(judged("invalid peer certificate: UnknownIssuer"), Outcome::Distrust(_)));
        assert!(matches!(judged("received fatal alert: CertificateExpired"), Outcome::Distrust(_)), "the caller's own");
        assert!(matches!(judged("dns error: failed to lookup address information"), Outcome::NoSuchHost(_)));
        assert!(matches!(judged("received corrupt message of type InvalidContentType"), Outcome::Stranger(_)));
        assert!(matches!(judged("tcp connect error: Connection refused (os error 111)"), Outcome::NoConnection(_)));
    }

    /// The messages are those of the library that verifies the certificate.
    #[test]
    fn what_is_wrong_with_the_servers_certificate_is_told_apart() {
        let judged = |error| judge(&io::Error::other(rustls::Error::InvalidCertificate(error)));
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expected = ServerName::try_from("balancer").unwrap();
        let misnamed = CertificateError::NotValidForNameContext { expected, presented: vec!["localhost".to_owned()] };
        assert!(matches!(judged(misnamed), Outcome::Misnamed(_)));
        let outdated = CertificateError::ExpiredContext { time: at(2), not_after: at(1) };
        assert!(matches!(judged(outdated), Outcome::Outdated(_)));
        let premature = CertificateError::NotValidYetContext { time: at(1), not_before: at(2) };
        assert!(matches!(judged(premature), Outcome::Premature(_)));
        assert!(matches!(judged(CertificateError::UnknownIssuer), Outcome::Distrust(_)));
    }
}
