//! The values of `object`, `request`, `params` and the other CEL variables.

use serde_json::Value as Json;
use tokio::time::Instant;
use trireme_cel::{Interrupt, Meter, Value, from_json, limit};
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::infallible;

use super::access;
use crate::admission::Attributes;
use crate::admission::matching::Matched;
use crate::admission::request::Request;
use crate::admission::versioned::{VersionedObject, VersionedObjects};
use crate::auth::{Authorizer, Decider};

/// The variables available to expressions. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::admission) struct Activation {
    object: Value,
    old: Value,
    request: Value,
    namespace: Value,
    params: Value,
    /// `authorizer` and `authorizer.requestResource`.
    authorizer_vars: Option<[Value; 2]>,
    /// Makes the authorization decisions for `authorizer_vars`.
    decider: Decider,
    /// The request's deadline.
    deadline: Instant,
    interrupt: Interrupt,
}

// === impl Activation ===

impl Activation {
    /// The variables for match conditions. The objects are of `kind`, and the request refers to the resource that the
    /// client named.
    pub(in crate::admission) fn new(
        attributes: &Attributes<'_>,
        kind: &GroupVersionKind,
        objects: &VersionedObjects<'_>,
        authorizer: &Authorizer,
    ) -> Self {
        let decider = authorizer.decider();
        let value = |object: &Option<VersionedObject<'_>>| object.as_deref().map_or(Value::Null, from_json);
        Self {
            object: value(&objects.object),
            old: value(&objects.old),
            request: request(attributes, attributes.kind, kind),
            namespace: Value::Null,
            params: Value::Null,
            authorizer_vars: Some(access::values(&decider, attributes)),
            decider,
            deadline: attributes.context.deadline,
            interrupt: attributes.context.interrupt(),
        }
    }

    /// A copy with a policy's parameters.
    pub(in crate::admission) fn with_params(&self, params: &Value) -> Self {
        Self { params: params.clone(), ..self.clone() }
    }

    /// Adds the variables for validations and mutations: the object's namespace, and the request in terms of the
    /// resource that the policy named.
    pub(in crate::admission) fn with_object_state(
        &self,
        attributes: &Attributes<'_>,
        matched: &Matched,
        namespace: &Value,
    ) -> Self {
        let request = if matched.kind.gvr() == attributes.kind.gvr() {
            self.request.clone()
        } else {
            request(attributes, &matched.kind, &matched.gvk)
        };
        Self { request, namespace: namespace.clone(), ..self.clone() }
    }

    /// A copy with the mutated object.
    pub(in crate::admission) fn with_object(&self, object: &Json) -> Self {
        Self { object: from_json(object), ..self.clone() }
    }

    /// A copy without the authorizer, which message expressions may not use.
    pub(in crate::admission) fn without_authorizer(&self) -> Self {
        Self { authorizer_vars: None, ..self.clone() }
    }

    /// Repeats an evaluation that uses these variables, or a copy of them, until no authorization webhook call is
    /// pending.
    pub(in crate::admission) async fn run_with_authz_webhooks<T>(&self, evaluate: impl FnMut() -> T) -> T {
        self.decider.run_with_webhooks(self.deadline, evaluate).await
    }

    /// The cost limit for one expression, bounded by the request's deadline.
    pub(super) fn meter(&self) -> Meter {
        Meter::new(limit::CALL).interrupted_by(&self.interrupt)
    }

    /// The value of a variable.
    pub(super) fn value(&self, name: &str) -> Option<Value> {
        Some(match name {
            "object" => self.object.clone(),
            "oldObject" => self.old.clone(),
            "request" => self.request.clone(),
            "namespaceObject" => self.namespace.clone(),
            "params" => self.params.clone(),
            "authorizer" => self.authorizer_vars.as_ref()?[0].clone(),
            "authorizer.requestResource" => self.authorizer_vars.as_ref()?[1].clone(),
            _ => return None,
        })
    }
}

fn request(attributes: &Attributes<'_>, resource: &Kind, kind: &GroupVersionKind) -> Value {
    from_json(&infallible::to_value(Request::new(attributes, resource, kind)))
}
