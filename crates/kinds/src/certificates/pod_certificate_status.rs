//! Validates the status that a signer writes to a PodCertificateRequest.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use trireme_machinery::field::{self, Error, ErrorList};
use trireme_machinery::{duration, pem, time};
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use super::pod_certificate_spec::decoded;
use crate::check::Node;

const TERMINAL_CONDITIONS: [&str; 3] = ["Issued", "Denied", "Failed"];
const MAX_CHAIN: usize = 100 * 1024;
/// The allowed skew of the signer's clock.
const SKEW: SignedDuration = SignedDuration::from_mins(5);
/// The minimum distance of the refresh time from the start and end of a certificate's validity.
const MARGIN: SignedDuration = SignedDuration::from_mins(10);

/// Validates a status update. Fields outside the status have already been reset.
pub(super) fn validate(new: &Value, old: &Value, now: Timestamp, errors: &mut ErrorList) {
    let (is, was) = (Node::of(new, "status"), Node::of(old, "status"));
    conditions(&is, errors);
    if !errors.is_empty() {
        return;
    }
    let changed = |why: &str| field::invalid(&is.path, "", why).without_value();
    if terminal_condition(&was).is_some() {
        if is.value != was.value {
            errors.push(changed("immutable after PodCertificateRequest is issued, denied, or failed"));
        }
        return;
    }
    match terminal_condition(&is) {
        Some("Issued") => errors.extend(issued(&is, &Node::of(old, "spec"), now)),
        Some(_) => {
            let others = is.value.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
            if others.filter(|key| *key != "conditions").any(|key| is.has(key)) {
                let why = "non-condition status fields must be empty when denying or failing the PodCertificateRequest";
                errors.push(changed(why));
            }
        }
        None if is.value != was.value => {
            errors.push(changed("status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\""));
        }
        None => {}
    }
}

/// The signer's terminal condition, of which there is at most one.
fn terminal_condition<'a>(status: &Node<'a>) -> Option<&'a str> {
    let all = status.list("conditions").into_iter();
    all.filter(|one| one.str("status") == "True").map(|one| one.str("type")).find(|ty| TERMINAL_CONDITIONS.contains(ty))
}

fn conditions(status: &Node<'_>, errors: &mut ErrorList) {
    for (index, condition) in status.list("conditions").into_iter().enumerate() {
        condition.always_one_of("type", &TERMINAL_CONDITIONS, errors);
        if index > 0 && TERMINAL_CONDITIONS.contains(&condition.str("type")) {
            let why = "There may be at most one condition with type \"Issued\", \"Denied\", or \"Failed\"";
            condition.invalid("type", why, errors);
        }
        condition.always_one_of("status", &["True"], errors);
        condition.required("lastTransitionTime", errors);
        condition.required("reason", errors);
    }
}

/// A time as Go prints it.
fn go_time(at: Timestamp) -> String {
    format!("{} +0000 UTC", at.strftime("%Y-%m-%d %H:%M:%S"))
}

/// Validates a certificate chain and the status fields that describe it.
fn issued(status: &Node<'_>, spec: &Node<'_>, now: Timestamp) -> Option<Error> {
    let chain = status.get("certificateChain");
    let of_chain = |why: &str| field::invalid(&chain.path, chain.text(), why);
    if chain.text().len() > MAX_CHAIN {
        return Some(field::too_long(&chain.path, MAX_CHAIN));
    }
    let blocks = pem::blocks(chain.text());
    let Some(leaf) = blocks.first() else {
        return Some(of_chain("issued certificate chain must contain at least one certificate"));
    };
    if blocks.iter().any(|block| block.label != "CERTIFICATE") {
        return Some(of_chain("issued certificate chain must consist entirely of CERTIFICATE PEM blocks"));
    }
    let Ok(([], leaf)) = X509Certificate::from_der(&leaf.contents) else {
        return Some(of_chain("leaf certificate does not parse as valid X.509"));
    };
    let request = decoded(&spec.get("stubPKCS10Request"));
    let key = X509CertificationRequest::from_der(&request).ok();
    if key.is_none_or(|(_, request)| request.certification_request_info.subject_pki.raw != leaf.public_key().raw) {
        return Some(of_chain("leaf certificate was not issued to the requested public key"));
    }
    let validity = leaf.validity();
    let encoded = [validity.not_before, validity.not_after].map(|at| Timestamp::from_second(at.timestamp()).ok());
    let [Some(begin), Some(end)] = encoded else {
        return Some(of_chain("leaf certificate does not parse as valid X.509"));
    };
    if let Some(error) = times(status, begin, end, now) {
        return Some(error);
    }
    let lifetime = end.duration_since(begin);
    let lifetime_error = |why: String| {
        let shown = duration::format(i64::try_from(lifetime.as_nanos()).unwrap_or(i64::MAX));
        Some(field::invalid(&chain.path, "", why).showing(shown))
    };
    if lifetime < SignedDuration::from_hours(1) {
        return lifetime_error("leaf certificate lifetime must be >= 1 hour".to_owned());
    }
    let max = spec.int("maxExpirationSeconds");
    if lifetime.as_secs() > max {
        return lifetime_error(format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({max})"));
    }
    let parses = |block: &pem::Block| X509Certificate::from_der(&block.contents).is_ok();
    (!blocks.iter().all(parses)).then(|| of_chain("intermediate certificate does not parse as valid X.509"))
}

/// Validates the status times for a certificate that is valid from `begin` to `end`.
fn times(status: &Node<'_>, begin: Timestamp, end: Timestamp, now: Timestamp) -> Option<Error> {
    let at = |key: &str, why: &str| {
        time::parse(status.str(key)).map_err(|_| Some(field::required(&status.path.child(key), why)))
    };
    let consistent = "must be present and consistent with the issued certificate";
    let renewed = "must be present and in the range [notbefore+10min, notafter-10min]";
    let given = (at("notBefore", consistent), at("notAfter", consistent), at("beginRefreshAt", renewed));
    let (from, until, renew) = match given {
        (Ok(from), Ok(until), Ok(renew)) => (from, until, renew),
        (Err(missing), _, _) | (_, Err(missing), _) | (_, _, Err(missing)) => return missing,
    };
    let wrong = |key: &str, at: Timestamp, why: &str| {
        Some(field::invalid(&status.path.child(key), "", why).showing(go_time(at)))
    };
    if from != begin {
        return wrong("notBefore", from, "must be set to the NotBefore time encoded in the leaf certificate");
    }
    if now.duration_since(from).abs() >= SKEW {
        return wrong("notBefore", from, "must be set to within 5 minutes of kube-apiserver's current time");
    }
    if until != end {
        return wrong("notAfter", until, "must be set to the NotAfter time encoded in the leaf certificate");
    }
    if renew.duration_since(from) < MARGIN {
        return wrong("beginRefreshAt", renew, "must be at least 10 minutes after status.notBefore");
    }
    if until.duration_since(renew) < MARGIN {
        return wrong("beginRefreshAt", renew, "must be at least 10 minutes before status.notAfter");
    }
    None
}
