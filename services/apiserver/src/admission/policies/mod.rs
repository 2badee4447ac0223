//! MutatingAdmissionPolicy and ValidatingAdmissionPolicy.
//!
//! A policy is evaluated once for each binding that matches the write, and for each of that binding's parameters. An
//! evaluation error rejects the write unless the `failurePolicy` is Ignore. Upstream:
//! `k8s.io/apiserver/pkg/admission/plugin/policy`.

pub(crate) mod mutating;
mod mutations;
mod params;
mod report;
mod source;
pub(crate) mod validating;
mod validations;

use std::sync::Arc;

use trireme_cel::{Value, from_json};
use trireme_kinds::Kind;
use trireme_machinery::status::{Reason, Status};
use trireme_machinery::tree;

use super::Attributes;
use super::expressions::Activation;
use super::matching::{self, Criteria, Matched, Matcher};
use super::versioned::VersionedObjects;
use crate::auth::Authorizer;
use crate::conversion::Converter;
use crate::types::Objects;
use params::Param;
use source::{Binding, BoundPolicy, Policy, PolicySource, Rules};

/// The dependencies shared by both policy plugins.
#[derive(Clone)]
pub(crate) struct PolicyEvaluator {
    /// Reads policies and parameters.
    pub(crate) objects: Arc<dyn Objects>,
    /// Matches writes against policies.
    pub(crate) matcher: Matcher,
    /// Converts objects between versions.
    pub(crate) converter: Converter,
    /// The authorizer that expressions query.
    pub(crate) authorizer: Authorizer,
}

/// The policies of one kind.
struct Policies<R> {
    evaluator: PolicyEvaluator,
    source: PolicySource<R>,
}

/// A policy that applies to a write.
struct Invocation<'a, R> {
    policy: &'a Policy<R>,
    binding: &'a Binding,
    /// How the write matched.
    matched: Matched,
    param: Param,
}

/// A denial by a policy.
#[derive(Debug)]
struct Denial {
    policy: String,
    /// `None` if the policy itself is misconfigured.
    binding: Option<String>,
    message: String,
    reason: Reason,
}

/// Whether a write is exempt from policies. Policies themselves are, so that a broken one can always be fixed, and so
/// are authentication and authorization reviews.
fn is_exempt(attributes: &Attributes<'_>) -> bool {
    matching::is_exempt(attributes) && !attributes.kind.plural.ends_with("webhookconfigurations")
}

// === impl Policies ===

impl<R: Rules> Policies<R> {
    fn new(evaluator: PolicyEvaluator, policies: Arc<Kind>, bindings: Arc<Kind>) -> Self {
        let source = PolicySource::new(evaluator.objects.clone(), policies, bindings);
        Self { evaluator, source }
    }

    /// The policies that may apply to a write.
    fn applicable(&self, attributes: &Attributes<'_>) -> Result<Arc<[BoundPolicy<R>]>, Status> {
        if is_exempt(attributes) {
            return Ok(Arc::default());
        }

        let policies = self.source.current();
        attributes.versions.check_exposure(attributes.kind, policies.iter().map(|bound| &bound.policy.criteria))?;
        Ok(policies)
    }

    /// The policies to evaluate, and the denials from those that cannot be evaluated.
    async fn select<'a>(
        &self,
        bound: &'a [BoundPolicy<R>],
        attributes: &Attributes<'_>,
    ) -> Vec<Result<Invocation<'a, R>, Denial>> {
        let mut selected = Vec::new();
        for BoundPolicy { policy, bindings } in bound {
            let misconfigured = |binding: Option<&Binding>, reason: String| {
                (!policy.fail_open).then(|| Err(policy.misconfiguration_denial(binding, &reason)))
            };
            let matched = match self.match_criteria(&policy.criteria, attributes).await {
                Ok(Some(matched)) => matched,
                Ok(None) => continue,
                Err(reason) => {
                    selected.extend(misconfigured(None, reason));
                    continue;
                }
            };
            let kinds = self.evaluator.objects.reader().kinds();
            let param_kind = match &policy.param_kind {
                None => None,
                Some(gvk) => match kinds.by_kind(&gvk.group, &gvk.version, &gvk.kind) {
                    Some(kind) => Some(kind),
                    None => {
                        let reason = format!("failed to find resource referenced by paramKind: '{gvk}'");
                        selected.extend(misconfigured(None, reason));
                        continue;
                    }
                },
            };
            for binding in bindings {
                match self.params(binding, param_kind.as_ref(), attributes).await {
                    Ok(params) => selected.extend(params.into_iter().map(|param| {
                        let matched = matched.clone();
                        Ok(Invocation { policy: &**policy, binding, matched, param })
                    })),
                    Err(reason) => selected.extend(misconfigured(Some(binding), reason)),
                }
            }
        }
        selected
    }

    /// Matches a write against the criteria; `None` if it does not match.
    async fn match_criteria(
        &self,
        criteria: &Result<Criteria, String>,
        attributes: &Attributes<'_>,
    ) -> Result<Option<Matched>, String> {
        let criteria = criteria.as_ref().map_err(Clone::clone)?;
        self.evaluator.matcher.find(criteria, attributes).await.map_err(|status| status.message)
    }

    /// The parameters with which a binding evaluates its policy; empty if the binding does not match the write.
    async fn params(
        &self,
        binding: &Binding,
        kind: Option<&Arc<Kind>>,
        attributes: &Attributes<'_>,
    ) -> Result<Vec<Param>, String> {
        if self.match_criteria(&binding.criteria, attributes).await?.is_none() {
            return Ok(Vec::new());
        }
        match (kind, &binding.params) {
            (Some(kind), Some(reference)) => reference.find(&self.evaluator, kind, attributes.object_namespace()).await,
            _ => Ok(vec![Param::default()]),
        }
    }

    /// The match condition variables for a write.
    async fn activation(&self, attributes: &Attributes<'_>, matched: &Matched) -> Result<Activation, Status> {
        let objects = VersionedObjects::new(&self.evaluator.converter, matched, attributes).await?;
        Ok(Activation::new(attributes, &matched.gvk, &objects, &self.evaluator.authorizer))
    }

    /// `namespaceObject`, which is null for cluster-scoped objects, including namespaces.
    async fn namespace(&self, attributes: &Attributes<'_>) -> Result<Value, Status> {
        if attributes.namespace.is_empty() || attributes.is_namespaces() {
            return Ok(Value::Null);
        }
        let mut namespace = self.evaluator.matcher.namespace(attributes.namespace).await?.value();
        for field in ["managedFields", "ownerReferences"] {
            tree::remove(&mut namespace, &["metadata", field]);
        }
        Ok(from_json(&namespace))
    }
}

// === impl Policy ===

impl<R> Policy<R> {
    /// The denial for a policy that cannot be evaluated.
    fn misconfiguration_denial(&self, binding: Option<&Binding>, reason: &str) -> Denial {
        let subject = if binding.is_some() { "binding" } else { "policy" };
        Denial {
            policy: self.name.clone(),
            binding: binding.map(|binding| binding.name.clone()),
            message: format!("failed to configure {subject}: {reason}"),
            reason: Reason::Unknown,
        }
    }
}

// === impl Invocation ===

impl<R> Invocation<'_, R> {
    /// The denial from a policy that was evaluated.
    fn denial(&self, message: String, reason: Reason) -> Denial {
        let (policy, binding) = (self.policy.name.clone(), Some(self.binding.name.clone()));
        Denial { policy, binding, message, reason }
    }
}

#[cfg(test)]
mod tests;
