//! The ValidatingAdmissionPolicy plugin.

use std::sync::Arc;

use async_trait::async_trait;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::status::Status;

use super::report::Report;
use super::validations::Validations;
use super::{Policies, PolicyEvaluator};
use crate::admission::expressions::Activation;
use crate::admission::{Attributes, Operation, Plugin};

/// The `ValidatingAdmissionPolicy` admission plugin.
pub(crate) struct ValidatingAdmissionPolicy {
    policies: Policies<Validations>,
}

// === impl ValidatingAdmissionPolicy ===

impl ValidatingAdmissionPolicy {
    /// Evaluates the policies and bindings of these kinds.
    #[must_use]
    pub(crate) fn new(evaluator: PolicyEvaluator, policies: Arc<Kind>, bindings: Arc<Kind>) -> Self {
        Self { policies: Policies::new(evaluator, policies, bindings) }
    }
}

#[async_trait]
impl Plugin for ValidatingAdmissionPolicy {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionPolicy"
    }

    fn is_costly(&self, resource: &str) -> bool {
        self.policies.source.is_costly(resource)
    }

    fn may_expose(&self, resource: &str) -> bool {
        self.policies.source.is_costly(resource)
    }

    fn handles(&self, _: Operation) -> bool {
        true
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let bound = self.policies.applicable(attributes)?;
        if bound.is_empty() {
            return Ok(());
        }
        let selected = self.policies.select(&bound, attributes).await;
        if selected.is_empty() {
            return Ok(());
        }
        let namespace = self.policies.namespace(attributes).await?;
        let mut report = Report::default();
        // The match condition variables, cached by matched kind.
        let mut activations: Vec<(GroupVersionKind, Activation)> = Vec::new();
        for selected in selected {
            let invocation = match selected {
                Ok(invocation) => invocation,
                Err(denial) => {
                    report.deny(denial);
                    continue;
                }
            };
            let matched = &invocation.matched;
            let activation = match activations.iter().find(|(kind, _)| *kind == matched.gvk) {
                Some((_, activation)) => activation.clone(),
                None => match self.policies.activation(attributes, matched).await {
                    Ok(activation) => {
                        activations.push((matched.gvk.clone(), activation.clone()));
                        activation
                    }
                    Err(_) if invocation.policy.fail_open => continue,
                    Err(status) => {
                        let reason = format!("failed to convert object version: {}", status.message);
                        report.deny(invocation.policy.misconfiguration_denial(Some(invocation.binding), &reason));
                        continue;
                    }
                },
            };
            let activation = activation.with_params(&invocation.param.value);
            let with_state = activation.with_object_state(attributes, matched, &namespace);
            let evaluation =
                activation.run_with_authz_webhooks(|| invocation.policy.evaluate(&activation, &with_state)).await;
            report.add(attributes.context, &invocation, evaluation);
        }
        report.finish(attributes)
    }
}
