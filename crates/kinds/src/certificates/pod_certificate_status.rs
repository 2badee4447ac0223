//! Validates the status that a signer writes to a PodCertificateRequest.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use trireme_machinery::field::{self, Error, ErrorList};
use trireme_machinery::{duration, pem, time};
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use super::pod_certificate_spec::decode_base64;
use crate::check::JsonField;

const TERMINAL_CONDITIONS: [&str; 3] = ["Issued", "Denied", "Failed"];
const MAX_CHAIN_BYTES: usize = 100 * 1024;
/// The allowed skew of the signer's clock.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);
/// The minimum distance of the refresh time from the start and end of a certificate's validity.
const REFRESH_MARGIN: SignedDuration = SignedDuration::from_mins(10);

/// Validates a status update. Fields outside the status have already been reset.
pub(super) fn validate(new: &Value, old: &Value, now: Timestamp, errors: &mut ErrorList) {
    let (status, old_status) = (JsonField::field(new, "status"), JsonField::field(old, "status"));
    validate_conditions(&status, errors);
    if !errors.is_empty() {
        return;
    }
    let invalid = |detail: &str| field::invalid(&status.path, "", detail).without_value();
    if terminal_condition(&old_status).is_some() {
        if status.value != old_status.value {
            errors.push(invalid("immutable after PodCertificateRequest is issued, denied, or failed"));
        }
        return;
    }
    match terminal_condition(&status) {
        Some("Issued") => errors.extend(validate_issued(&status, &JsonField::field(old, "spec"), now)),
        Some(_) => {
            let others = status.value.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
            if others.filter(|key| *key != "conditions").any(|key| status.has(key)) {
                let detail =
                    "non-condition status fields must be empty when denying or failing the PodCertificateRequest";
                errors.push(invalid(detail));
            }
        }
        None if status.value != old_status.value => {
            errors.push(invalid("status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\""));
        }
        None => {}
    }
}

/// The signer's terminal condition, of which there is at most one.
fn terminal_condition<'a>(status: &JsonField<'a>) -> Option<&'a str> {
    let conditions = status.list("conditions").into_iter();
    conditions
        .filter(|condition| condition.str("status") == "True")
        .map(|condition| condition.str("type"))
        .find(|ty| TERMINAL_CONDITIONS.contains(ty))
}

fn validate_conditions(status: &JsonField<'_>, errors: &mut ErrorList) {
    for (index, condition) in status.list("conditions").into_iter().enumerate() {
        condition.one_of_even_if_empty("type", &TERMINAL_CONDITIONS, errors);
        if index > 0 && TERMINAL_CONDITIONS.contains(&condition.str("type")) {
            let detail = "There may be at most one condition with type \"Issued\", \"Denied\", or \"Failed\"";
            condition.invalid("type", detail, errors);
        }
        condition.one_of_even_if_empty("status", &["True"], errors);
        condition.required("lastTransitionTime", errors);
        condition.required("reason", errors);
    }
}

/// A time as Go prints it.
fn go_time(at: Timestamp) -> String {
    format!("{} +0000 UTC", at.strftime("%Y-%m-%d %H:%M:%S"))
}

/// Validates a certificate chain and the status fields that describe it.
fn validate_issued(status: &JsonField<'_>, spec: &JsonField<'_>, now: Timestamp) -> Option<Error> {
    let chain = status.get("certificateChain");
    let chain_error = |detail: &str| field::invalid(&chain.path, chain.text(), detail);
    if chain.text().len() > MAX_CHAIN_BYTES {
        return Some(field::too_long(&chain.path, MAX_CHAIN_BYTES));
    }
    let blocks = pem::blocks(chain.text());
    let Some(leaf) = blocks.first() else {
        return Some(chain_error("issued certificate chain must contain at least one certificate"));
    };
    if blocks.iter().any(|block| block.label != "CERTIFICATE") {
        return Some(chain_error("issued certificate chain must consist entirely of CERTIFICATE PEM blocks"));
    }
    let Ok(([], leaf)) = X509Certificate::from_der(&leaf.contents) else {
        return Some(chain_error("leaf certificate does not parse as valid X.509"));
    };
    let request = decode_base64(&spec.get("stubPKCS10Request"));
    let parsed_request = X509CertificationRequest::from_der(&request).ok();
    if parsed_request
        .is_none_or(|(_, request)| request.certification_request_info.subject_pki.raw != leaf.public_key().raw)
    {
        return Some(chain_error("leaf certificate was not issued to the requested public key"));
    }
    let validity = leaf.validity();
    let encoded = [validity.not_before, validity.not_after].map(|at| Timestamp::from_second(at.timestamp()).ok());
    let [Some(begin), Some(end)] = encoded else {
        return Some(chain_error("leaf certificate does not parse as valid X.509"));
    };
    if let Some(error) = validate_times(status, begin, end, now) {
        return Some(error);
    }
    let lifetime = end.duration_since(begin);
    let lifetime_error = |detail: String| {
        let formatted = duration::format(i64::try_from(lifetime.as_nanos()).unwrap_or(i64::MAX));
        Some(field::invalid(&chain.path, "", detail).with_formatted_value(formatted))
    };
    if lifetime < SignedDuration::from_hours(1) {
        return lifetime_error("leaf certificate lifetime must be >= 1 hour".to_owned());
    }
    let max = spec.int("maxExpirationSeconds");
    if lifetime.as_secs() > max {
        return lifetime_error(format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({max})"));
    }
    let parses = |block: &pem::Block| X509Certificate::from_der(&block.contents).is_ok();
    (!blocks.iter().all(parses)).then(|| chain_error("intermediate certificate does not parse as valid X.509"))
}

/// Validates the status times for a certificate that is valid from `begin` to `end`.
fn validate_times(status: &JsonField<'_>, begin: Timestamp, end: Timestamp, now: Timestamp) -> Option<Error> {
    let parse = |key: &str, detail: &str| {
        time::parse(status.str(key)).map_err(|_| Some(field::required(&status.path.child(key), detail)))
    };
    let consistent = "must be present and consistent with the issued certificate";
    let in_range = "must be present and in the range [notbefore+10min, notafter-10min]";
    let parsed = (parse("notBefore", consistent), parse("notAfter", consistent), parse("beginRefreshAt", in_range));
    let (not_before, not_after, refresh_at) = match parsed {
        (Ok(not_before), Ok(not_after), Ok(refresh_at)) => (not_before, not_after, refresh_at),
        (Err(missing), _, _) | (_, Err(missing), _) | (_, _, Err(missing)) => return missing,
    };
    let invalid = |key: &str, at: Timestamp, detail: &str| {
        Some(field::invalid(&status.path.child(key), "", detail).with_formatted_value(go_time(at)))
    };
    if not_before != begin {
        return invalid("notBefore", not_before, "must be set to the NotBefore time encoded in the leaf certificate");
    }
    if now.duration_since(not_before).abs() >= MAX_CLOCK_SKEW {
        return invalid("notBefore", not_before, "must be set to within 5 minutes of kube-apiserver's current time");
    }
    if not_after != end {
        return invalid("notAfter", not_after, "must be set to the NotAfter time encoded in the leaf certificate");
    }
    if refresh_at.duration_since(not_before) < REFRESH_MARGIN {
        return invalid("beginRefreshAt", refresh_at, "must be at least 10 minutes after status.notBefore");
    }
    if not_after.duration_since(refresh_at) < REFRESH_MARGIN {
        return invalid("beginRefreshAt", refresh_at, "must be at least 10 minutes before status.notAfter");
    }
    None
}
