//! Turns the results of all policies into warnings, audit annotations and at most one rejection.

use std::collections::BTreeMap;

use serde::Serialize;
use trireme_machinery::go;
use trireme_machinery::status::{Reason, Status};

use super::validations::{Evaluation, Validations};
use super::{Denial, Invocation};
use crate::admission::Attributes;
use crate::types::Context;

/// The audit annotation that records failures.
const FAILURES_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";
/// The maximum number of failures recorded.
const MAX_FAILURES: usize = 50;
/// The maximum length of an audit annotation's value, in bytes.
const MAX_VALUE_BYTES: usize = 10 << 10;

/// The policy results so far.
#[derive(Default)]
pub(super) struct Report {
    /// The first denial, which is returned to the client.
    rejection: Option<Denial>,
    failures: Vec<Failure>,
    /// The distinct values of each audit annotation.
    annotations: BTreeMap<String, Vec<String>>,
}

/// A failure as recorded in audit events.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Failure {
    message: String,
    policy: String,
    binding: String,
    expression_index: usize,
    validation_actions: Vec<String>,
}

// === impl Report ===

impl Report {
    /// Records a denial.
    pub(super) fn deny(&mut self, denial: Denial) {
        self.rejection.get_or_insert(denial);
    }

    /// Records a policy's result. Its binding decides how failures are handled.
    pub(super) fn add(&mut self, context: &Context, invocation: &Invocation<'_, Validations>, evaluation: Evaluation) {
        let (policy, binding) = (&invocation.policy.name, &invocation.binding.name);
        for failure in evaluation.failures {
            for action in &invocation.binding.actions {
                match action.as_str() {
                    "Deny" => self.deny(invocation.denial(failure.message.clone(), failure.reason.clone())),
                    "Warn" => context.warn(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {}",
                        failure.message
                    )),
                    "Audit" => self.failures.push(Failure {
                        message: failure.message.clone(),
                        policy: policy.clone(),
                        binding: binding.clone(),
                        expression_index: failure.index,
                        validation_actions: invocation.binding.actions.clone(),
                    }),
                    _ => {}
                }
            }
        }
        for (key, mut value) in evaluation.annotations {
            value.truncate(value.floor_char_boundary(MAX_VALUE_BYTES));
            let values = self.annotations.entry(format!("{policy}/{key}")).or_default();
            if !values.contains(&value) {
                values.push(value);
            }
        }
        for reason in evaluation.annotation_errors {
            self.deny(invocation.denial(reason, Reason::Invalid));
        }
    }

    /// Writes the audit annotations, and rejects the write if a policy denied it.
    pub(super) fn finish(mut self, attributes: &Attributes<'_>) -> Result<(), Status> {
        for (key, values) in &self.annotations {
            attributes.context.add_audit_annotation(key, values.join(", "));
        }
        if !self.failures.is_empty() {
            self.failures.truncate(MAX_FAILURES);
            attributes.context.add_audit_annotation(FAILURES_ANNOTATION, go::marshal(&self.failures));
        }
        match self.rejection {
            Some(denial) => Err(denial_status(attributes, &denial)),
            None => Ok(()),
        }
    }
}

fn denial_status(attributes: &Attributes<'_>, denial: &Denial) -> Status {
    let Denial { policy, binding, message, reason } = denial;
    let binding_suffix = binding.as_ref().map_or_else(String::new, |binding| format!(" with binding '{binding}'"));
    let error = format!("ValidatingAdmissionPolicy '{policy}'{binding_suffix} denied request: {message}");
    let mut status = attributes.forbidden(&error).with_cause("", error, "");
    (status.code, status.reason) = match reason {
        Reason::Forbidden => (403, Reason::Forbidden),
        Reason::Unauthorized => (401, Reason::Unauthorized),
        Reason::RequestEntityTooLarge => (413, Reason::RequestEntityTooLarge),
        Reason::Unknown => (422, Reason::Invalid),
        other => (422, other.clone()),
    };
    status
}
