//! The values of `object`, `request`, `params` and the other CEL variables.

use serde_json::Value as Json;
use tokio::time::Instant;
use trireme_cel::{Interrupt, Meter, Value, from_json, limit};
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;

use super::access;
use crate::admission::Attributes;
use crate::admission::matching::Matched;
use crate::admission::request::Request;
use crate::admission::versioned::{Seen, Shown};
use crate::auth::{Authorizer, Decider};

/// The values that expressions can name. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::admission) struct Given {
    object: Value,
    old: Value,
    request: Value,
    namespace: Value,
    params: Value,
    /// `authorizer` and `authorizer.requestResource`.
    access: Option<[Value; 2]>,
    /// Whom they ask.
    judge: Decider,
    /// The request's deadline.
    deadline: Instant,
    interrupt: Interrupt,
}

// === impl Given ===

impl Given {
    /// What match conditions are given: the objects are of `kind`, and the request is about the resource that the client named.
    pub(in crate::admission) fn new(
        attributes: &Attributes<'_>,
        kind: &GroupVersionKind,
        seen: &Seen<'_>,
        authorizer: &Authorizer,
    ) -> Self {
        let judge = authorizer.judge();
        let value = |object: &Option<Shown<'_>>| object.as_deref().map_or(Value::Null, from_json);
        Self {
            object: value(&seen.object),
            old: value(&seen.old),
            request: request(attributes, attributes.kind, kind),
            namespace: Value::Null,
            params: Value::Null,
            access: Some(access::values(&judge, attributes)),
            judge,
            deadline: attributes.context.deadline,
            interrupt: attributes.context.interrupt(),
        }
    }

    /// The same with a policy's parameters.
    pub(in crate::admission) fn with_params(&self, params: &Value) -> Self {
        Self { params: params.clone(), ..self.clone() }
    }

    /// What validations and mutations are given beyond that: the namespace that the object is in, and the request as one about
    /// the resource that the policy named.
    pub(in crate::admission) fn judged(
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

    /// The same after the object has changed.
    pub(in crate::admission) fn with_object(&self, object: &Json) -> Self {
        Self { object: from_json(object), ..self.clone() }
    }

    /// The same without an authorizer: what only words a message may not ask it.
    pub(in crate::admission) fn without_access(&self) -> Self {
        Self { access: None, ..self.clone() }
    }

    /// Evaluates what was given this, or anything made of it, until nobody has to be asked for it any more.
    pub(in crate::admission) async fn settle<T>(&self, evaluate: impl FnMut() -> T) -> T {
        self.judge.settle(self.deadline, evaluate).await
    }

    /// What one expression may cost, until the request's deadline.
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
            "authorizer" => self.access.as_ref()?[0].clone(),
            "authorizer.requestResource" => self.access.as_ref()?[1].clone(),
            _ => return None,
        })
    }
}

fn request(attributes: &Attributes<'_>, resource: &Kind, kind: &GroupVersionKind) -> Value {
    from_json(&serde_json::to_value(Request::new(attributes, resource, kind)).unwrap_or_default())
}
