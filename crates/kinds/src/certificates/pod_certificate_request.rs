//! PodCertificateRequest (v1 of certificates.k8s.io).

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use super::{pod_certificate_spec, pod_certificate_status};
use crate::check::{JsonField, validate_immutable};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{NAME, TableColumn, column, field, literal, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("certificates.k8s.io", "v1", "PodCertificateRequest", "podcertificaterequests")
        .status(Strategy::new(validate_status).resets(&["metadata"]))
        .requires_resource_version()
        .hooks(PodCertificateRequest)
}

#[derive(Debug)]
struct PodCertificateRequest;

impl Hooks for PodCertificateRequest {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["spec.signerName", "spec.podName", "spec.nodeName"]
    }

    fn validate(&self, request: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        pod_certificate_spec::validate(&JsonField::field(request, "spec"), &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_immutable(&JsonField::root(new), &JsonField::root(old), "spec", &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("PodName", "string", field("certificates.v1.PodCertificateRequestSpec", "podName"), |o, _| {
        cells::text(o, "spec.podName")
    }),
    column(
        "ServiceAccountName",
        "string",
        field("certificates.v1.PodCertificateRequestSpec", "serviceAccountName"),
        |o, _| cells::text(o, "spec.serviceAccountName"),
    ),
    column("NodeName", "string", field("certificates.v1.PodCertificateRequestSpec", "nodeName"), |o, _| {
        cells::text(o, "spec.nodeName")
    }),
    column("SignerName", "string", field("certificates.v1.PodCertificateRequestSpec", "signerName"), |o, _| {
        cells::text(o, "spec.signerName")
    }),
    column("State", "string", literal("Is the request Pending, Issued, Denied, or Failed?"), |o, _| state(o).into()),
    wide(
        "UnverifiedUserAnnotations",
        "string",
        field("certificates.v1.PodCertificateRequestSpec", "unverifiedUserAnnotations"),
        |o, _| cells::labels(o, "spec.unverifiedUserAnnotations"),
    ),
];

fn state(request: &Value) -> &str {
    let types = json::list(request, "status.conditions").iter().rev().filter_map(|c| c["type"].as_str());
    types.into_iter().find(|ty| matches!(*ty, "Issued" | "Denied" | "Failed")).unwrap_or("Pending")
}

fn validate_status(new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
    let mut errors = ErrorList::new();
    pod_certificate_status::validate(new, old, ctx.now, &mut errors);
    errors
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use jiff::{SignedDuration, Timestamp};
    use rcgen::{CertificateParams, KeyPair};
    use serde_json::json;
    use trireme_machinery::time;
    use x509_parser::time::ASN1Time;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn request(key: &KeyPair) -> Value {
        let stub = CertificateParams::default().serialize_request(key).unwrap();
        json!({"spec": {
            "signerName": "example.com/signer", "podName": "p", "podUID": "u", "serviceAccountName": "sa",
            "serviceAccountUID": "u", "nodeName": "n", "nodeUID": "u", "maxExpirationSeconds": 86400,
            "stubPKCS10Request": STANDARD.encode(stub.der()),
        }})
    }

    fn join_errors(errors: &ErrorList) -> String {
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    }

    fn context() -> Context<'static> {
        Context::internal(Timestamp::from_second(NOW).unwrap())
    }

    /// The cases and messages are those of `TestValidatePodCertificateRequestCreate` in Kubernetes 1.37.
    #[test]
    fn validates_the_spec() {
        let good = request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let errors_for = |key: &str, value: Value| {
            let mut changed = good.clone();
            changed["spec"][key] = value;
            join_errors(&PodCertificateRequest.validate(&changed, &context()))
        };
        assert_eq!(errors_for("podName", json!("p")), "");
        assert_eq!(errors_for("podUID", json!("")), "spec.podUID: Invalid value: \"\": must not be empty");
        let missing = "spec.maxExpirationSeconds: Required value: must be set";
        assert_eq!(errors_for("maxExpirationSeconds", Value::Null), missing);
        let range = "spec.maxExpirationSeconds: Invalid value: 3599: must be in the range [3600, 7862400]";
        assert_eq!(errors_for("maxExpirationSeconds", json!(3599)), range);
        let none =
            "spec: Invalid value: exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set";
        assert_eq!(errors_for("stubPKCS10Request", Value::Null), none);
        let garbage = "spec.stubPKCS10Request: Invalid value: must be a valid PKCS#10 CSR";
        assert_eq!(errors_for("stubPKCS10Request", json!(STANDARD.encode("garbage"))), garbage);
        let unprefixed = "spec.unverifiedUserAnnotations: Invalid value: \"a\": must be a domain-prefixed key (such as \"acme.io/foo\")";
        assert_eq!(errors_for("unverifiedUserAnnotations", json!({"A": "b"})), unprefixed);
    }

    /// A status that issues a certificate for the key, valid for `lifetime` from a minute ago.
    fn issued(key: &KeyPair, lifetime: SignedDuration) -> Value {
        let begin = Timestamp::from_second(NOW - 60).unwrap();
        let to_datetime = |at: Timestamp| ASN1Time::from_timestamp(at.as_second()).unwrap().to_datetime();
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = (to_datetime(begin), to_datetime(begin + lifetime));
        let condition = json!({
            "type": "Issued", "status": "True", "reason": "R", "message": "m", "lastTransitionTime": time::format(begin),
        });
        json!({
            "conditions": [condition], "certificateChain": params.self_signed(key).unwrap().pem(),
            "notBefore": time::format(begin), "notAfter": time::format(begin + lifetime),
            "beginRefreshAt": time::format(begin + SignedDuration::from_mins(15)),
        })
    }

    /// The cases and messages are those of `TestValidatePodCertificateRequestStatusUpdate`.
    #[test]
    fn the_status_must_match_the_request_and_is_final() {
        let (key, hour) =
            (KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), SignedDuration::from_hours(1));
        let pending = request(&key);
        let errors_for = |old: &Value, status: Value| {
            let mut new = old.clone();
            new["status"] = status;
            join_errors(&validate_status(&new, old, &context()))
        };
        let good = issued(&key, hour);
        assert_eq!(errors_for(&pending, good.clone()), "");
        let other = errors_for(&pending, issued(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), hour));
        assert!(other.ends_with("leaf certificate was not issued to the requested public key"), "{other}");
        let short = "status.certificateChain: Invalid value: 59m0s: leaf certificate lifetime must be >= 1 hour";
        assert_eq!(errors_for(&pending, issued(&key, SignedDuration::from_mins(59))), short);
        let mut late = good.clone();
        late["beginRefreshAt"] = late["notAfter"].clone();
        let late = errors_for(&pending, late);
        assert!(late.ends_with("must be at least 10 minutes before status.notAfter"), "{late}");
        let mut denied = good.clone();
        denied["conditions"][0]["type"] = json!("Denied");
        let expected = "status: Invalid value: non-condition status fields must be empty when denying or failing the PodCertificateRequest";
        assert_eq!(errors_for(&pending, denied), expected);

        let mut done = pending.clone();
        done["status"] = good.clone();
        assert_eq!(errors_for(&done, good.clone()), "");
        let immutable = "status: Invalid value: immutable after PodCertificateRequest is issued, denied, or failed";
        assert_eq!(errors_for(&done, json!({"conditions": good["conditions"]})), immutable);
    }
}
