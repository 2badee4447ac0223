//! The ValidatingAdmissionPolicy plugin.

use std::sync::Arc;

use async_trait::async_trait;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::status::Status;

use super::report::Report;
use super::validations::Validations;
use super::{Policies, PolicyEvaluator};
use crate::admission::expressions::Given;
use crate::admission::{Attributes, Operation, Plugin};

/// The `ValidatingAdmissionPolicy` admission plugin.
pub(crate) struct ValidatingAdmissionPolicy {
    policies: Policies<Validations>,
}

// === impl ValidatingAdmissionPolicy ===

impl ValidatingAdmissionPolicy {
    /// Evaluates the policies and bindings of these kinds.
    #[must_use]
    pub(crate) fn new(judging: PolicyEvaluator, policies: Arc<Kind>, bindings: Arc<Kind>) -> Self {
        Self { policies: Policies::new(judging, policies, bindings) }
    }
}

#[async_trait]
impl Plugin for ValidatingAdmissionPolicy {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionPolicy"
    }

    fn handles(&self, _: Operation) -> bool {
        true
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let bound = self.policies.about(attributes);
        if bound.is_empty() {
            return Ok(());
        }
        let selected = self.policies.select(&bound, attributes).await;
        if selected.is_empty() {
            return Ok(());
        }
        let namespace = self.policies.namespace(attributes).await?;
        let mut report = Report::default();
        // The match condition variables, cached by the kind as which the object matched.
        let mut known: Vec<(GroupVersionKind, Given)> = Vec::new();
        for selected in selected {
            let asked = match selected {
                Ok(asked) => asked,
                Err(denial) => {
                    report.deny(denial);
                    continue;
                }
            };
            let matched = &asked.matched;
            let given = match known.iter().find(|(kind, _)| *kind == matched.gvk) {
                Some((_, given)) => given.clone(),
                None => match self.policies.given(attributes, matched).await {
                    Ok(given) => {
                        known.push((matched.gvk.clone(), given.clone()));
                        given
                    }
                    Err(_) if asked.policy.may_fail => continue,
                    Err(status) => {
                        let why = format!("failed to convert object version: {}", status.message);
                        report.deny(asked.policy.unfit(Some(asked.binding), &why));
                        continue;
                    }
                },
            };
            let given = given.with_params(&asked.param.value);
            let judged = given.judged(attributes, matched, &namespace);
            let judgement = given.settle(|| asked.policy.judge(&given, &judged)).await;
            report.add(attributes.context, &asked, judgement);
        }
        report.end(attributes)
    }
}
