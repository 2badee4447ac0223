//! CertificateSigningRequests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::{NOW, Written, create, true_conditions};

fn request(tamper: fn(&mut Vec<u8>)) -> Written {
    let mut der = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap()).unwrap().der().to_vec();
    tamper(&mut der);
    let pem =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n", STANDARD.encode(der));
    let spec = json!({"request": STANDARD.encode(pem), "signerName": "example.com/s", "usages": ["client auth"]});
    create("CertificateSigningRequest", json!({"spec": spec}))
}

#[test]
fn a_request_is_signed_with_its_key() {
    request(|der| *der.last_mut().unwrap() ^= 1).refused("x509: ECDSA verification failure");
    request(|der| der.truncate(9)).refused("spec.request: Invalid value");
}

#[test]
fn a_verdict_is_given_through_approval_and_stays() {
    let verdict = |ty| json!({"status": {"conditions": true_conditions(&[ty])}});
    let pending = request(|_| {}).accepted();
    pending.patch("status", verdict("Approved")).refused(r#"updates may not add a condition of type "Approved""#);
    assert_eq!(pending.patch("", verdict("Approved")).spec(json!({"username": "root"})).object, pending.object);
    let denied = pending.patch("approval", verdict("Denied")).accepted();
    let filled = json!([{"type": "Denied", "status": "True", "lastUpdateTime": NOW, "lastTransitionTime": NOW}]);
    assert_eq!(denied.object["status"]["conditions"], filled);
    for subresource in ["approval", "status"] {
        denied
            .patch(subresource, verdict("Approved"))
            .refused(r#"updates may not remove a condition of type "Denied""#);
    }
    let reworded = denied.status(json!({"conditions": [{"type": "Denied", "status": "True", "reason": "Other"}]}));
    assert_eq!(reworded.accepted().object, denied.object);
}

#[test]
fn a_certificate_is_issued_through_status_and_once() {
    let issue = || {
        let certificate = CertificateParams::default().self_signed(&KeyPair::generate().unwrap()).unwrap();
        json!({"certificate": STANDARD.encode(certificate.pem())})
    };
    let pending = request(|_| {});
    assert_eq!(pending.patch("approval", json!({"status": issue()})).object, pending.object);
    pending.status(json!({"certificate": "YQ=="})).refused("must contain at least one CERTIFICATE PEM block");
    pending.status(issue()).accepted().status(issue()).refused("updates may not modify existing certificate content");
}
