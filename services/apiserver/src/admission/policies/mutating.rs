//! The MutatingAdmissionPolicy plugin.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value as Json;
use trireme_cel::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::status::{Reason, Status};

use super::mutations::{MutationError, Mutations};
use super::{Denial, Invocation, Policies, PolicyEvaluator};
use crate::admission::versioned::{VersionedObject, VersionedObjects};
use crate::admission::{Attributes, Operation, Plugin};

/// The `MutatingAdmissionPolicy` admission plugin.
pub(crate) struct MutatingAdmissionPolicy {
    policies: Policies<Mutations>,
}

// === impl MutatingAdmissionPolicy ===

impl MutatingAdmissionPolicy {
    /// Evaluates the policies and bindings of these kinds.
    #[must_use]
    pub(crate) fn new(evaluator: PolicyEvaluator, policies: Arc<Kind>, bindings: Arc<Kind>) -> Self {
        Self { policies: Policies::new(evaluator, policies, bindings) }
    }

    /// Applies one policy's mutations. Its denials are added to `denials`.
    async fn apply(
        &self,
        invocation: &Invocation<'_, Mutations>,
        attributes: &mut Attributes<'_>,
        namespace: &Value,
        denials: &mut Vec<Denial>,
    ) -> Result<(), Status> {
        let Invocation { policy, binding, matched, param } = invocation;
        let mut deny = |reason: String| {
            if !policy.fail_open {
                denials.push(invocation.denial(reason, Reason::Invalid));
            }
        };
        let activation = self.policies.activation(attributes, matched).await?.with_params(&param.value);
        let is_match =
            activation.run_with_authz_webhooks(|| policy.conditions.matches(&activation, &policy.variables)).await;
        match is_match {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(reason) => {
                deny(reason);
                return Ok(());
            }
        }
        let id = format!("{}/{}/{}", policy.name, binding.name, param.id);
        if attributes.reinvocation.is_reinvoke && !attributes.reinvocation.policies.should_reinvoke(&id) {
            return Ok(());
        }
        let converter = &self.policies.evaluator.converter;
        let object =
            VersionedObjects::new(converter, matched, attributes).await?.object.map(VersionedObject::into_owned);
        if let Some(mut object) = object {
            let kind = matched.body_kind(&self.policies.evaluator.objects.reader().kinds());
            let kind = kind.ok_or_else(|| Status::internal(format!("no kind {} is registered", matched.gvk)))?;
            let mut activation = activation.with_object_state(attributes, matched, namespace);
            let mut mutated = false;
            for mutation in &policy.rules.list {
                let applied = activation
                    .run_with_authz_webhooks(|| mutation.apply(policy, &kind, &object, activation.clone()))
                    .await;
                match applied {
                    Ok(changed) if changed == object => {}
                    Ok(changed) => {
                        activation = activation.with_object(&changed);
                        (object, mutated) = (changed, true);
                    }
                    Err(MutationError::PolicyFailure(reason)) => deny(reason),
                    Err(MutationError::Fatal(status)) => return Err(status),
                }
            }
            if mutated {
                if matched.gvk != attributes.gvk() {
                    let converted = converter.convert(&matched.kind, attributes.kind, object).await;
                    object = converted.map_err(|status| Status::internal(status.message))?;
                }
                attributes.replace_object(object);
                attributes.reinvocation.policies.mark_changed();
                attributes.reinvocation.should_reinvoke = true;
            }
        }
        if policy.rules.reinvoke_if_needed {
            attributes.reinvocation.policies.add_reinvocable(&id);
        }
        Ok(())
    }
}

#[async_trait]
impl Plugin for MutatingAdmissionPolicy {
    fn name(&self) -> &'static str {
        "MutatingAdmissionPolicy"
    }

    fn is_costly(&self, resource: &str) -> bool {
        self.policies.source.is_costly(resource)
    }

    fn may_expose(&self, resource: &str) -> bool {
        self.policies.source.is_costly(resource)
    }

    fn handles(&self, operation: Operation) -> bool {
        operation != Operation::Delete
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        let bound = self.policies.applicable(attributes)?;
        if bound.is_empty() {
            return Ok(());
        }
        let (mut selected, mut denials) = (Vec::new(), Vec::new());
        for invocation in self.policies.select(&bound, attributes).await {
            match invocation {
                Ok(invocation) => selected.push(invocation),
                Err(denial) => denials.push(denial),
            }
        }
        if !selected.is_empty() {
            let namespace = self.policies.namespace(attributes).await?;
            if attributes.reinvocation.is_reinvoke {
                attributes
                    .reinvocation
                    .policies
                    .start_second_round(attributes.object.as_deref().unwrap_or(&Json::Null));
            }
            for invocation in &selected {
                self.apply(invocation, attributes, &namespace, &mut denials).await?;
            }
            // Upstream also reinvokes a policy after its own change.
            if attributes.reinvocation.should_reinvoke {
                attributes.reinvocation.policies.mark_changed();
            }
            attributes.reinvocation.policies.end_first_round(attributes.object.as_deref().unwrap_or(&Json::Null));
        }
        match denials.first() {
            Some(first) => Err(denial_status(attributes, first, &denials)),
            None => Ok(()),
        }
    }
}

/// The error, with the first denial as its message and all denials as causes.
fn denial_status(attributes: &Attributes<'_>, first: &Denial, denials: &[Denial]) -> Status {
    let mut status = attributes.forbidden("");
    status.message = format_denial(first);
    if first.reason != Reason::Unknown {
        status.reason = first.reason.clone();
    }
    denials.iter().fold(status, |status, denial| status.with_cause("", format_denial(denial), ""))
}

fn format_denial(denial: &Denial) -> String {
    let Denial { policy, binding, message, .. } = denial;
    match binding {
        Some(binding) => format!("policy '{policy}' with binding '{binding}' denied request: {message}"),
        None => format!("policy {} denied request: {message}", quote(policy)),
    }
}
