//! CertificateSigningRequests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::{NOW, WriteResult, create, true_conditions};

fn request(tamper: fn(&mut Vec<u8>)) -> WriteResult {
    let mut der = CertificateParams::default()
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .der()
        .to_vec();
    tamper(&mut der);
    let pem =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n", STANDARD.encode(der));
    let spec = json!({"request": STANDARD.encode(pem), "signerName": "example.com/s", "usages": ["client auth"]});
    create("CertificateSigningRequest", json!({"spec": spec}))
}

#[test]
fn rejects_a_request_with_a_bad_signature() {
    request(|der| *der.last_mut().unwrap() ^= 1).assert_rejected("x509: ECDSA verification failure");
    request(|der| der.truncate(9)).assert_rejected("spec.request: Invalid value");
}

#[test]
fn decision_requires_the_approval_subresource_and_is_final() {
    let decision = |ty| json!({"status": {"conditions": true_conditions(&[ty])}});
    let pending = request(|_| {}).assert_accepted();
    pending
        .patch("status", decision("Approved"))
        .assert_rejected(r#"updates may not add a condition of type "Approved""#);
    assert_eq!(pending.patch("", decision("Approved")).spec(json!({"username": "root"})).object, pending.object);
    let denied = pending.patch("approval", decision("Denied")).assert_accepted();
    let expected = json!([{"type": "Denied", "status": "True", "lastUpdateTime": NOW, "lastTransitionTime": NOW}]);
    assert_eq!(denied.object["status"]["conditions"], expected);
    for subresource in ["approval", "status"] {
        denied
            .patch(subresource, decision("Approved"))
            .assert_rejected(r#"updates may not remove a condition of type "Denied""#);
    }
    let reworded = denied.status(json!({"conditions": [{"type": "Denied", "status": "True", "reason": "Other"}]}));
    assert_eq!(reworded.assert_accepted().object, denied.object);
}

#[test]
fn certificate_is_set_once_through_status() {
    let issue = || {
        let certificate = CertificateParams::default()
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        json!({"certificate": STANDARD.encode(certificate.pem())})
    };
    let pending = request(|_| {});
    assert_eq!(pending.patch("approval", json!({"status": issue()})).object, pending.object);
    pending.status(json!({"certificate": "YQ=="})).assert_rejected("must contain at least one CERTIFICATE PEM block");
    pending
        .status(issue())
        .assert_accepted()
        .status(issue())
        .assert_rejected("updates may not modify existing certificate content");
}
