//! CertificateSigningRequest (v1 of certificates.k8s.io).

use std::collections::HashSet;

use crate::check::JsonField;
use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use x509_parser::prelude::{FromDer as _, X509CertificationRequest, X509Error};
use x509_parser::public_key::PublicKey;

use super::signing_status::{self, pem_blocks};
use crate::definition::{Definition, UPDATE_VERBS};
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, field, literal};
use crate::{cells, json, signers};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("certificates.k8s.io", "v1", "CertificateSigningRequest", "certificatesigningrequests")
        .cluster_scoped()
        .short_names(&["csr"])
        .update_subresource("approval", &UPDATE_VERBS, signing_status::approval_strategy())
        .status(signing_status::status_strategy())
        .preserves_spec()
        .name_rule(NameRule::PathSegment)
        .hooks(CertificateSigningRequest)
}

#[derive(Debug)]
struct CertificateSigningRequest;

impl Hooks for CertificateSigningRequest {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["spec.signerName"]
    }

    fn prepare_create(&self, request: &mut Value, ctx: &Context<'_>) {
        let Some(spec) = request["spec"].as_object_mut() else { return };
        for key in ["username", "uid", "groups", "extra"] {
            spec.remove(key);
        }
        let Some(requester) = ctx.requester else { return };
        let mut set = |key: &str, value: Value, empty: bool| {
            if !empty {
                spec.insert(key.to_owned(), value);
            }
        };
        set("username", requester.name.as_str().into(), requester.name.is_empty());
        set("uid", requester.uid.as_str().into(), requester.uid.is_empty());
        set("groups", json!(requester.groups), requester.groups.is_empty());
        set("extra", json!(requester.extra), requester.extra.is_empty());
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, _: &Value, _: &Value, _: &Context<'_>) -> ErrorList {
        // Both spec and status have been reset to the old ones.
        ErrorList::new()
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    AGE,
    column("SignerName", "string", literal(SIGNER_DESCRIPTION), |o, _| cells::text_or(o, "spec.signerName", "<none>")),
    column("Requestor", "string", literal("Base64-encoded PKCS#10 CSR data"), |o, _| cells::text(o, "spec.username")),
    column(
        "RequestedDuration",
        "string",
        field("certificates.v1.CertificateSigningRequestSpec", "expirationSeconds"),
        |o, _| {
            json::at(o, "spec.expirationSeconds")
                .as_i64()
                .map_or_else(|| "<none>".to_owned(), cells::human_duration)
                .into()
        },
    ),
    column("Condition", "string", literal("Conditions applied to the request, such as approval or denial."), |o, _| {
        condition(o).into()
    }),
];

/// The column descriptions are those of the v1beta1 fields.
const SIGNER_DESCRIPTION: &str = "Requested signer for the request. It is a qualified name in the form: `scope-hostname.io/name`. If \
                      empty, it will be defaulted:\n 1. If it's a kubelet client certificate, it is assigned\n    \
                      \"kubernetes.io/kube-apiserver-client-kubelet\".\n 2. If it's a kubelet serving certificate, it is \
                      assigned\n    \"kubernetes.io/kubelet-serving\".\n 3. Otherwise, it is assigned \
                      \"kubernetes.io/legacy-unknown\".\nDistribution of trust for signers happens out of band. You can \
                      select on this field using `spec.signerName`.";

fn condition(request: &Value) -> String {
    let has_condition = |ty: &str| json::list(request, "status.conditions").iter().any(|c| c["type"] == ty);
    let mut text = if has_condition("Denied") {
        "Denied"
    } else if has_condition("Approved") {
        "Approved"
    } else {
        "Pending"
    }
    .to_owned();
    if has_condition("Failed") {
        text.push_str(",Failed");
    }
    if !json::str(request, "status.certificate").is_empty() {
        text.push_str(",Issued");
    }
    text
}

const USAGES: &[&str] = &[
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";
/// The shortest RSA key whose signature the crypto library can verify.
const MIN_RSA_BYTES: usize = 2048 / 8;
const MIN_EXPIRATION_SECONDS: i64 = 600;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    if let Err(detail) = verify(&spec.get("request")) {
        spec.invalid("request", detail, errors);
    }
    spec.required("usages", errors);
    for usage in spec.list("usages").iter().filter(|u| !USAGES.contains(&u.text())) {
        errors.push(field::not_supported(&usage.path, usage.text(), USAGES));
    }
    let mut seen = HashSet::new();
    for usage in spec.list("usages") {
        if seen.contains(&usage.text()) {
            errors.push(field::duplicate(&usage.path, usage.text()));
        }
        seen.insert(usage.text());
    }
    if spec.str("signerName") == LEGACY_SIGNER {
        spec.invalid("signerName", "the legacy signerName is not allowed via this API version", errors);
    } else {
        signers::validate_name(&spec.get("signerName"), errors);
    }
    if spec.opt_int("expirationSeconds").is_some_and(|n| n < MIN_EXPIRATION_SECONDS) {
        let detail = "may not specify a duration less than 600 seconds (10 minutes)";
        spec.invalid("expirationSeconds", detail, errors);
    }
}

/// A request must be PEM-encoded PKCS#10, signed with its own key.
fn verify(request: &JsonField<'_>) -> Result<(), &'static str> {
    let block = pem_blocks(request).into_iter().next().filter(|block| block.label == "CERTIFICATE REQUEST");
    let block = block.ok_or("PEM block type must be CERTIFICATE REQUEST")?;
    let Ok(([], request)) = X509CertificationRequest::from_der(&block.contents) else {
        return Err("x509: malformed certificate request");
    };
    match (request.verify_signature(), request.certification_request_info.subject_pki.parsed()) {
        // The crypto library supports neither P-521 nor short RSA keys, which Go accepts. The signer will verify those.
        (Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm), _) => Ok(()),
        (_, Ok(PublicKey::RSA(key))) if key.modulus.len() < MIN_RSA_BYTES => Ok(()),
        (_, Ok(PublicKey::RSA(_))) => Err("crypto/rsa: verification error"),
        (_, Ok(PublicKey::EC(_))) => Err("x509: ECDSA verification failure"),
        _ => Err("x509: Ed25519 verification failure"),
    }
}
