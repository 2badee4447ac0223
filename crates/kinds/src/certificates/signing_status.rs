//! The `approval` and `status` subresources of a CertificateSigningRequest. An approver decides and a signer adds the
//! certificate, under separate permissions, and neither can be undone.

use std::collections::HashSet;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{conditions, pem, time, tree};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::pod_certificate_spec::decode_base64;
use crate::check::JsonField;
use crate::hooks::Context;
use crate::strategy::Strategy;

const CONDITIONS: &[&str] = &["status", "conditions"];
const APPROVAL_CONDITIONS: [&str; 2] = ["Approved", "Denied"];

/// The strategy for approvers (upstream's `csrApprovalStrategy`).
pub(super) fn approval_strategy() -> Strategy {
    Strategy::with_validation(validate_approval)
        .resets(&["spec"])
        .resets(&["status", "certificate"])
        .with_prepare(populate_timestamps)
}

/// The strategy for signers (upstream's `csrStatusStrategy`).
pub(super) fn status_strategy() -> Strategy {
    Strategy::with_validation(validate_status).never_owns(CONDITIONS).with_prepare(|new, old, ctx| {
        preserve_approval(new, old);
        populate_timestamps(new, old, ctx);
    })
}

/// The PEM blocks in a field of bytes.
pub(super) fn pem_blocks(bytes: &JsonField<'_>) -> Vec<pem::Block> {
    pem::blocks(&String::from_utf8_lossy(&decode_base64(bytes)))
}

fn conditions_mut(request: &mut Value) -> impl Iterator<Item = &mut Value> {
    tree::get_mut(request, CONDITIONS).and_then(Value::as_array_mut).into_iter().flatten()
}

fn count_conditions(request: &Value, ty: &str) -> usize {
    tree::list(request, CONDITIONS).iter().filter(|condition| condition["type"] == ty).count()
}

/// A modified approval condition is reset. An added or removed one is left for validation to reject.
fn preserve_approval(new: &mut Value, old: &Value) {
    for ty in APPROVAL_CONDITIONS {
        let approval = conditions_mut(new).find(|condition| condition["type"] == ty);
        if let (Some(approval), Some(previous)) = (approval, conditions::find(old, ty)) {
            approval.clone_from(previous);
        }
    }
}

fn populate_timestamps(new: &mut Value, old: &Value, ctx: &Context<'_>) {
    let now = time::format(ctx.now);
    for condition in conditions_mut(new) {
        let previous = conditions::find(old, tree::text(condition, &["type"]));
        let unchanged = previous.filter(|previous| previous["status"] == condition["status"]);
        let transition_time = unchanged.and_then(|previous| previous["lastTransitionTime"].as_str()).unwrap_or(&now);
        for (key, time) in [("lastUpdateTime", now.as_str()), ("lastTransitionTime", transition_time)] {
            if condition[key].is_null() {
                tree::set(condition, &[key], time);
            }
        }
    }
}

fn validate_approval(new: &Value, old: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    validate_conditions(&status, errors);
    for ty in
        ["Approved", "Denied", "Failed"].into_iter().filter(|ty| count_conditions(new, ty) < count_conditions(old, ty))
    {
        let detail = format!("updates may not remove a condition of type {ty:?}");
        errors.push(field::forbidden(&status.path.child("conditions"), detail));
    }
}

fn validate_status(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate_approval(new, old, errors);
    let (status, old_status) = (JsonField::field(new, "status"), JsonField::field(old, "status"));
    for ty in APPROVAL_CONDITIONS.into_iter().filter(|ty| count_conditions(new, ty) > count_conditions(old, ty)) {
        status.forbidden("conditions", &format!("updates may not add a condition of type {ty:?}"), errors);
    }
    let certificate = status.get("certificate");
    if certificate.text() == old_status.str("certificate") {
        return;
    }
    if !certificate.text().is_empty()
        && let Err(detail) = parse_chain(&pem_blocks(&certificate))
    {
        errors.push(field::invalid(&certificate.path, "<certificate data>", detail));
    }
    if !old_status.is_empty("certificate") {
        errors.push(field::forbidden(&certificate.path, "updates may not modify existing certificate content"));
    }
}

fn parse_chain(blocks: &[pem::Block]) -> Result<(), String> {
    if blocks.is_empty() {
        return Err("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    for block in blocks {
        if block.label != "CERTIFICATE" {
            return Err(format!("only CERTIFICATE PEM blocks are allowed, found {:?}", block.label));
        }
        if block.has_headers {
            return Err("no PEM block headers are permitted".to_owned());
        }
        let mut rest = block.contents.as_slice();
        if rest.is_empty() {
            return Err("found CERTIFICATE PEM block containing 0 certificates".to_owned());
        }
        while !rest.is_empty() {
            (rest, _) = X509Certificate::from_der(rest).map_err(|_| "x509: malformed certificate")?;
        }
    }
    Ok(())
}

fn validate_conditions(status: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen: HashSet<&str> = HashSet::new();
    for condition in status.list("conditions") {
        condition.required("type", errors);
        let ty = condition.str("type");
        let allowed: &[&str] = match ty {
            "Approved" | "Denied" | "Failed" => &["True"],
            _ => &["False", "True", "Unknown"],
        };
        condition.required_one_of("status", allowed, errors);
        let opposite = match ty {
            "Approved" => "Denied",
            "Denied" => "Approved",
            _ => "",
        };
        if !opposite.is_empty() && seen.contains(&opposite) {
            let detail = "Approved and Denied conditions are mutually exclusive";
            errors.push(field::invalid(&status.path.child("conditions"), ty, detail));
        }
        if seen.contains(&ty) {
            errors.push(field::duplicate(&condition.path.child("type"), ty));
        }
        seen.insert(ty);
    }
}
