//! Authorization checks: `authorizer.group('apps').resource('deployments').namespace('web').check('create').allowed()`.
//!
//! The caller supplies an [`Authorizer`] for the request's user through [`authorizer`], and the request's own resource
//! through [`resource_check`].

use std::fmt::Debug;
use std::sync::Arc;

use trireme_machinery::names;

use crate::error::Error;
use crate::function::{Body, Function, Price, price};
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
    /// Whether the user, or the service account in the question, is authorized.
    fn authorize(&self, question: &Question) -> Answer;
}

/// The attributes of an authorization check. Empty fields are unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Question {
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
pub struct Answer {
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
    whom: Arc<dyn Authorizer>,
    question: Question,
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
pub fn authorizer(whom: Arc<dyn Authorizer>) -> Value {
    Value::opaque(Check { whom, question: Question::default(), stage: AUTHORIZER })
}

/// The value of the variable `authorizer.requestResource`. `about` specifies everything but the verb.
#[must_use]
pub fn resource_check(whom: Arc<dyn Authorizer>, about: Question) -> Value {
    Value::opaque(Check { whom, question: about, stage: RESOURCE })
}

impl PartialEq for Check {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.whom, &other.whom) && self.question == other.question
    }
}

impl Named for Check {
    fn type_name(&self) -> &'static str {
        self.stage
    }
}

impl Named for Answer {
    fn type_name(&self) -> &'static str {
        DECISION
    }
}

/// The cost of parsing a selector: its text, plus one requirement per two characters.
const SELECTOR: Price = |sizes| {
    let size = sizes.get(1).copied().unwrap_or(1);
    price::traverse(size).saturating_add(size.div_ceil(2).saturating_mul(50)).saturating_add(10)
};

pub(super) fn functions() -> Vec<Function> {
    let setters: [(&'static str, &'static str, &'static str, Body); 6] = [
        (AUTHORIZER, "group", GROUP, |args, _| with_attribute(args, GROUP, |question, text| question.group = text)),
        (RESOURCE, "subresource", RESOURCE, |args, _| {
            with_attribute(args, RESOURCE, |question, text| question.subresource = text)
        }),
        (RESOURCE, "namespace", RESOURCE, |args, _| {
            with_attribute(args, RESOURCE, |question, text| question.namespace = text)
        }),
        (RESOURCE, "name", RESOURCE, |args, _| with_attribute(args, RESOURCE, |question, text| question.name = text)),
        (AUTHORIZER, "path", PATH, |args, _| {
            not_empty(args, "path must not be empty")?;
            with_attribute(args, PATH, |question, text| question.path = Some(text))
        }),
        (GROUP, "resource", RESOURCE, |args, _| {
            not_empty(args, "resource must not be empty")?;
            with_attribute(args, RESOURCE, |question, text| question.resource = text)
        }),
    ];
    let add_check = |function: Function, of| {
        function.member(&[Type::opaque(of), Type::String], Type::opaque(DECISION), check).priced(|_| 350_000)
    };
    let resource = Type::opaque(RESOURCE);
    let decision_type = [Type::opaque(DECISION)];
    let mut functions = vec![
        Function::new("serviceAccount").member(
            &[authorizer_type(), Type::String, Type::String],
            authorizer_type(),
            service_account,
        ),
        Function::new("fieldSelector")
            .member(&[resource.clone(), Type::String], resource.clone(), |args, _| {
                with_attribute(args, RESOURCE, |question, text| question.field_selector = text)
            })
            .priced(SELECTOR),
        Function::new("labelSelector")
            .member(&[resource.clone(), Type::String], resource, |args, _| {
                with_attribute(args, RESOURCE, |question, text| question.label_selector = text)
            })
            .priced(SELECTOR),
        add_check(add_check(Function::new("check"), PATH), RESOURCE),
        Function::new("allowed")
            .member(&decision_type, Type::Bool, |args, _| of(args, |decision_type| decision_type.allowed.into())),
        Function::new("reason").member(&decision_type, Type::String, |args, _| {
            of(args, |decision_type| Value::string(&*decision_type.reason))
        }),
        Function::new("errored").member(&decision_type, Type::Bool, |args, _| {
            of(args, |decision_type| decision_type.error.is_some().into())
        }),
        Function::new("error").member(&decision_type, Type::String, |args, _| {
            of(args, |decision_type| Value::string(decision_type.error.as_deref().unwrap_or("")))
        }),
    ];
    functions.extend(setters.into_iter().map(|(of, name, makes, body)| {
        Function::new(name).member(&[Type::opaque(of), Type::String], Type::opaque(makes), body)
    }));
    functions
}

/// Returns the check with one more attribute set.
fn with_attribute(args: &[Value], stage: &'static str, set: fn(&mut Question, String)) -> Result<Value, Error> {
    let [check, Value::String(text)] = args else { return Err(Error::no_such_overload()) };
    let mut check = Check { stage, ..check.as_opaque::<Check>()?.clone() };
    set(&mut check.question, text.to_string());
    Ok(Value::opaque(check))
}

fn not_empty(args: &[Value], why: &str) -> Result<(), Error> {
    match args {
        [_, Value::String(text)] if text.trim().is_empty() => Err(Error::evaluate(why)),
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
    check.question.service_account = Some((namespace.to_string(), name.to_string()));
    Ok(Value::opaque(check))
}

fn check(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let [check, Value::String(verb)] = args else { return Err(Error::no_such_overload()) };
    let check: &Check = check.as_opaque()?;
    Ok(Value::opaque(check.whom.authorize(&Question { verb: verb.to_string(), ..check.question.clone() })))
}

fn of(args: &[Value], part: fn(&Answer) -> Value) -> Result<Value, Error> {
    match args {
        [decision_type] => Ok(part(decision_type.as_opaque()?)),
        _ => Err(Error::no_such_overload()),
    }
}
