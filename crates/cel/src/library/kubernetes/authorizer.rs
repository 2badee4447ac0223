//! Authorization checks: `authorizer.group('apps').resource('deployments').namespace('web').check('create').allowed()`.
//!
//! The caller supplies an [`Authorizer`] for the request's user through [`authorizer`], and the request's own resource
//! through [`resource_check`].

use std::fmt::Debug;
use std::sync::Arc;

use trireme_machinery::names;

use crate::error::Error;
use crate::function::{Body, CostFn, Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Named, Value};

const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
const PATH: &str = "kubernetes.authorization.PathCheck";
const GROUP: &str = "kubernetes.authorization.GroupCheck";
const RESOURCE: &str = "kubernetes.authorization.ResourceCheck";
const DECISION: &str = "kubernetes.authorization.Decision";

/// Authorizes on behalf of the requesting user.
pub trait Authorizer: Debug + Send + Sync {
    /// Whether the user, or the service account in the request, is authorized.
    fn authorize(&self, request: &AccessRequest) -> AccessDecision;
}

/// The attributes of an authorization check. Empty fields are unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessRequest {
    /// The namespace and name of the service account to check; `None` for the requesting user.
    pub service_account: Option<(String, String)>,
    /// The API verb, or the method of a non-resource request.
    pub verb: String,
    /// The path of a non-resource request; `None` for a resource request.
    pub path: Option<String>,
    /// The resource's group, in any version.
    pub group: String,
    /// The resource's plural name.
    pub resource: String,
    /// Its subresource.
    pub subresource: String,
    /// The namespace; empty for cluster scope.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// A field selector, unparsed.
    pub field_selector: String,
    /// A label selector, unparsed.
    pub label_selector: String,
}

/// An authorizer's decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessDecision {
    /// Whether it is allowed. No opinion counts as denied.
    pub allowed: bool,
    /// The reason.
    pub reason: String,
    /// The error, if the check failed.
    pub error: Option<String>,
}

/// A check under construction.
#[derive(Debug, Clone)]
struct Check {
    authorizer: Arc<dyn Authorizer>,
    request: AccessRequest,
    /// The builder's stage, which is the name of its type.
    stage: &'static str,
}

/// The type of the variable `authorizer`.
#[must_use]
pub fn authorizer_type() -> Type {
    Type::opaque(AUTHORIZER)
}

/// The type of the variable `authorizer.requestResource`.
#[must_use]
pub fn resource_check_type() -> Type {
    Type::opaque(RESOURCE)
}

/// The value of the variable `authorizer`.
#[must_use]
pub fn authorizer(authorizer: Arc<dyn Authorizer>) -> Value {
    Value::opaque(Check { authorizer, request: AccessRequest::default(), stage: AUTHORIZER })
}

/// The value of the variable `authorizer.requestResource`. `request` specifies everything but the verb.
#[must_use]
pub fn resource_check(authorizer: Arc<dyn Authorizer>, request: AccessRequest) -> Value {
    Value::opaque(Check { authorizer, request, stage: RESOURCE })
}

impl PartialEq for Check {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.authorizer, &other.authorizer) && self.request == other.request
    }
}

impl Named for Check {
    fn type_name(&self) -> &'static str {
        self.stage
    }
}

impl Named for AccessDecision {
    fn type_name(&self) -> &'static str {
        DECISION
    }
}

/// The cost of parsing a selector: its text, plus one requirement per two characters.
const SELECTOR_COST: CostFn = |sizes| {
    let size = sizes.get(1).copied().unwrap_or(1);
    cost::traverse(size).saturating_add(size.div_ceil(2).saturating_mul(50)).saturating_add(10)
};

pub(super) fn functions() -> Vec<Function> {
    let setters: [(&'static str, &'static str, &'static str, Body); 6] = [
        (AUTHORIZER, "group", GROUP, |args, _| with_attribute(args, GROUP, |request, text| request.group = text)),
        (RESOURCE, "subresource", RESOURCE, |args, _| {
            with_attribute(args, RESOURCE, |request, text| request.subresource = text)
        }),
        (RESOURCE, "namespace", RESOURCE, |args, _| {
            with_attribute(args, RESOURCE, |request, text| request.namespace = text)
        }),
        (RESOURCE, "name", RESOURCE, |args, _| with_attribute(args, RESOURCE, |request, text| request.name = text)),
        (AUTHORIZER, "path", PATH, |args, _| {
            require_non_empty(args, "path must not be empty")?;
            with_attribute(args, PATH, |request, text| request.path = Some(text))
        }),
        (GROUP, "resource", RESOURCE, |args, _| {
            require_non_empty(args, "resource must not be empty")?;
            with_attribute(args, RESOURCE, |request, text| request.resource = text)
        }),
    ];
    let add_check = |function: Function, target| {
        function.member(&[Type::opaque(target), Type::String], Type::opaque(DECISION), check).with_cost(|_| 350_000)
    };
    let resource = Type::opaque(RESOURCE);
    let decision_target = [Type::opaque(DECISION)];
    let mut functions = vec![
        Function::new("serviceAccount").member(
            &[authorizer_type(), Type::String, Type::String],
            authorizer_type(),
            service_account,
        ),
        Function::new("fieldSelector")
            .member(&[resource.clone(), Type::String], resource.clone(), |args, _| {
                with_attribute(args, RESOURCE, |request, text| request.field_selector = text)
            })
            .with_cost(SELECTOR_COST),
        Function::new("labelSelector")
            .member(&[resource.clone(), Type::String], resource, |args, _| {
                with_attribute(args, RESOURCE, |request, text| request.label_selector = text)
            })
            .with_cost(SELECTOR_COST),
        add_check(add_check(Function::new("check"), PATH), RESOURCE),
        Function::new("allowed")
            .member(&decision_target, Type::Bool, |args, _| decision_field(args, |decision| decision.allowed.into())),
        Function::new("reason").member(&decision_target, Type::String, |args, _| {
            decision_field(args, |decision| Value::string(&*decision.reason))
        }),
        Function::new("errored").member(&decision_target, Type::Bool, |args, _| {
            decision_field(args, |decision| decision.error.is_some().into())
        }),
        Function::new("error").member(&decision_target, Type::String, |args, _| {
            decision_field(args, |decision| Value::string(decision.error.as_deref().unwrap_or("")))
        }),
    ];
    functions.extend(setters.into_iter().map(|(target, name, result, body)| {
        Function::new(name).member(&[Type::opaque(target), Type::String], Type::opaque(result), body)
    }));
    functions
}

/// Returns the check with one more attribute set.
fn with_attribute(args: &[Value], stage: &'static str, set: fn(&mut AccessRequest, String)) -> Result<Value, Error> {
    let [check, Value::String(text)] = args else { return Err(Error::no_such_overload()) };
    let mut check = Check { stage, ..check.as_opaque::<Check>()?.clone() };
    set(&mut check.request, text.to_string());
    Ok(Value::opaque(check))
}

fn require_non_empty(args: &[Value], message: &str) -> Result<(), Error> {
    match args {
        [_, Value::String(text)] if text.trim().is_empty() => Err(Error::evaluate(message)),
        _ => Ok(()),
    }
}

fn service_account(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let [check, Value::String(namespace), Value::String(name)] = args else { return Err(Error::no_such_overload()) };
    if !names::is_dns1123_subdomain(name).is_empty() {
        return Err(Error::evaluate("Invalid service account name"));
    }
    if !names::is_dns1123_label(namespace).is_empty() {
        return Err(Error::evaluate("Invalid service account namespace"));
    }
    let mut check = check.as_opaque::<Check>()?.clone();
    check.request.service_account = Some((namespace.to_string(), name.to_string()));
    Ok(Value::opaque(check))
}

fn check(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let [check, Value::String(verb)] = args else { return Err(Error::no_such_overload()) };
    let check: &Check = check.as_opaque()?;
    Ok(Value::opaque(check.authorizer.authorize(&AccessRequest { verb: verb.to_string(), ..check.request.clone() })))
}

fn decision_field(args: &[Value], field: fn(&AccessDecision) -> Value) -> Result<Value, Error> {
    match args {
        [decision] => Ok(field(decision.as_opaque()?)),
        _ => Err(Error::no_such_overload()),
    }
}
