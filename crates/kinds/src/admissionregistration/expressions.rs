//! The CEL environment of webhooks and policies, and type checking against it.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use trireme_cel::{Env, Error, Expression, ObjectType, Type, authorizer};

/// The variables that expressions can use.
#[derive(Debug, Clone)]
pub struct Names {
    env: Env,
    variables: BTreeMap<Arc<str>, Type>,
}

impl Names {
    /// `object`, `oldObject`, `request`, `namespaceObject`, and `params` if there are any.
    #[must_use]
    pub fn new(has_params: bool) -> Self {
        let mut env = Env::kubernetes()
            .variable("object", Type::Dyn)
            .variable("oldObject", Type::Dyn)
            .variable("namespaceObject", namespace())
            .variable("request", request());
        if has_params {
            env = env.variable("params", Type::Dyn);
        }
        Self { env, variables: BTreeMap::new() }
    }

    /// For authorization: only `request`, the spec of a SubjectAccessReview.
    #[must_use]
    pub fn of_access() -> Self {
        Self { env: Env::kubernetes().variable("request", access()), variables: BTreeMap::new() }
    }

    /// For a `messageExpression`, which may not use the authorizer.
    pub(super) fn of_message(mut self) -> Self {
        self.env = self.env.without("authorizer").without("authorizer.requestResource");
        self
    }

    /// Adds `authorizer` and `authorizer.requestResource`.
    #[must_use]
    pub fn with_authorizer(mut self) -> Self {
        self.env = self
            .env
            .variable("authorizer", authorizer::authorizer_type())
            .variable("authorizer.requestResource", authorizer::resource_check_type());
        self
    }

    /// Adds object construction: `Object.spec{…}` and `JSONPatch{…}`.
    #[must_use]
    pub fn with_patches(mut self) -> Self {
        self.env = self.env.objects(made);
        self
    }

    /// Adds `variables.name`, with the type of its expression.
    #[must_use]
    pub fn with_variable(mut self, name: &str, ty: Type) -> Self {
        self.variables.insert(name.into(), ty);
        let of = ObjectType { name: "kubernetes.variables".into(), fields: self.variables.clone(), open: false };
        self.env = self.env.variable("variables", Type::Object(Arc::new(of)));
        self
    }

    /// Sets the concrete types of the objects and parameters.
    pub(super) fn with_types(mut self, object: &Type, params: Option<&Type>) -> Self {
        let named = [("object", Some(object)), ("oldObject", Some(object)), ("params", params)];
        for (name, ty) in named {
            if let Some(ty) = ty {
                self.env = self.env.variable(name, ty.clone());
            }
        }
        self
    }

    /// An expression's type errors, regardless of its result type.
    pub(super) fn issues(&self, source: &str) -> Option<String> {
        match self.env.compile(source) {
            Err(Error::Compile(issues)) => Some(issues.to_string()),
            _ => None,
        }
    }

    /// Compiles an expression whose result must have one of the `wanted` types, or any type if that is empty. The error
    /// is the message for the client.
    pub fn compile(&self, source: &str, wanted: &[Type]) -> Result<Expression, String> {
        let expression = self.env.compile(source).map_err(|error| error.refusal())?;
        let found = expression.output();
        if wanted.is_empty() || wanted.contains(found) {
            return Ok(expression);
        }
        let names: Vec<String> = wanted.iter().map(spelled).collect();
        let wanted = if names.len() == 1 { names.concat() } else { format!("one of [{}]", names.join(" ")) };
        Err(format!("must evaluate to {wanted} but got {}", spelled(found)))
    }
}

/// The result type of an `ApplyConfiguration`, or the element type of a `JSONPatch` result.
#[must_use]
pub fn made(name: &str) -> Option<Arc<ObjectType>> {
    if name == "JSONPatch" {
        let text = |name: &str| (Arc::from(name), Type::String);
        let fields = [text("op"), text("from"), text("path"), ("value".into(), Type::Dyn)].into();
        return Some(Arc::new(ObjectType { name: name.into(), fields, open: false }));
    }
    let is_object = name.strip_prefix("Object").is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    is_object.then(|| Arc::new(ObjectType { name: name.into(), fields: BTreeMap::new(), open: true }))
}

/// A type as Go prints it.
fn spelled(ty: &Type) -> String {
    match ty {
        Type::Null | Type::Duration | Type::Timestamp => ty.name().to_owned(),
        _ => ty.to_string(),
    }
}

fn object(name: &str, fields: &[(&str, Type)]) -> Type {
    let fields = fields.iter().map(|(name, ty)| (Arc::from(*name), ty.clone())).collect();
    Type::Object(Arc::new(ObjectType { name: name.into(), fields, open: false }))
}

/// The type of an admission request, without the objects.
fn request() -> Type {
    let text = Type::String;
    let kind = object(
        "kubernetes.GroupVersionKind",
        &[("group", text.clone()), ("version", text.clone()), ("kind", text.clone())],
    );
    let resource = object(
        "kubernetes.GroupVersionResource",
        &[("group", text.clone()), ("version", text.clone()), ("resource", text.clone())],
    );
    let texts = Type::list(text.clone());
    let user = object(
        "kubernetes.UserInfo",
        &[
            ("username", text.clone()),
            ("uid", text.clone()),
            ("groups", texts.clone()),
            ("extra", Type::map(text.clone(), texts)),
        ],
    );
    object(
        "kubernetes.AdmissionRequest",
        &[
            ("kind", kind.clone()),
            ("resource", resource.clone()),
            ("subResource", text.clone()),
            ("requestKind", kind),
            ("requestResource", resource),
            ("requestSubResource", text.clone()),
            ("name", text.clone()),
            ("namespace", text.clone()),
            ("operation", text),
            ("userInfo", user),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    )
}

/// The type of an authorization request.
fn access() -> Type {
    let text = Type::String;
    let texts = Type::list(text.clone());
    let requirement = object(
        "kubernetes.SelectorRequirement",
        &[("key", text.clone()), ("operator", text.clone()), ("values", texts.clone())],
    );
    let selector =
        |name: &str| object(name, &[("rawSelector", text.clone()), ("requirements", Type::list(requirement.clone()))]);
    let resource = object(
        "kubernetes.ResourceAttributes",
        &[
            ("namespace", text.clone()),
            ("verb", text.clone()),
            ("group", text.clone()),
            ("version", text.clone()),
            ("resource", text.clone()),
            ("subresource", text.clone()),
            ("name", text.clone()),
            ("fieldSelector", selector("kubernetes.FieldSelectorAttributes")),
            ("labelSelector", selector("kubernetes.LabelSelectorAttributes")),
        ],
    );
    let path = object("kubernetes.NonResourceAttributes", &[("path", text.clone()), ("verb", text.clone())]);
    object(
        "kubernetes.SubjectAccessReviewSpec",
        &[
            ("resourceAttributes", resource),
            ("nonResourceAttributes", path),
            ("user", text.clone()),
            ("groups", texts.clone()),
            ("extra", Type::map(text.clone(), texts)),
            ("uid", text.clone()),
        ],
    )
}

fn namespace() -> Type {
    let text = Type::String;
    let texts = Type::list(text.clone());
    let labels = Type::map(text.clone(), text.clone());
    let metadata = object(
        "kubernetes.NamespaceMetadata",
        &[
            ("name", text.clone()),
            ("generateName", text.clone()),
            ("namespace", text.clone()),
            ("labels", labels.clone()),
            ("annotations", labels),
            ("UID", text.clone()),
            ("creationTimestamp", Type::Timestamp),
            ("deletionGracePeriodSeconds", Type::Int),
            ("deletionTimestamp", Type::Timestamp),
            ("generation", Type::Int),
            ("resourceVersion", text.clone()),
            ("finalizers", texts.clone()),
        ],
    );
    let condition = object(
        "kubernetes.NamespaceCondition",
        &[
            ("status", text.clone()),
            ("type", text.clone()),
            ("lastTransitionTime", Type::Timestamp),
            ("message", text.clone()),
            ("reason", text.clone()),
        ],
    );
    let status = object("kubernetes.NamespaceStatus", &[("conditions", Type::list(condition)), ("phase", text)]);
    let spec = object("kubernetes.NamespaceSpec", &[("finalizers", texts)]);
    object("kubernetes.Namespace", &[("metadata", metadata), ("spec", spec), ("status", status)])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As recorded from Kubernetes 1.37, and as in its policy documentation.
    #[test]
    fn expressions_are_type_checked() {
        let names = Names::new(true).with_authorizer().with_patches().with_variable("environment", Type::String);
        for expression in [
            "object.spec.replicas <= params.maxReplicas",
            "request.userInfo.username != 'bob' && 'admins' in request.userInfo.groups && request.operation == 'CREATE'",
            "variables.environment == 'prod' && namespaceObject.metadata.labels['env'] == 'prod'",
            "authorizer.group('').resource('pods').check('delete').allowed() && authorizer.requestResource.check('*').allowed()",
        ] {
            names.compile(expression, &[Type::Bool]).unwrap_or_else(|why| panic!("{expression}: {why}"));
        }
        let wrong = |expression, wanted: &[Type]| names.compile(expression, wanted).unwrap_err();
        assert_eq!(wrong("'x'", &[Type::Bool]), "must evaluate to bool but got string");
        assert_eq!(wrong("1", &[Type::String, Type::Null]), "must evaluate to one of [string null_type] but got int");
        assert!(
            wrong("variables.nope", &[]).starts_with("compilation failed: ERROR: <input>:1:10: undefined field 'nope'")
        );
        let patch = Type::list(Type::Object(made("JSONPatch").unwrap()));
        assert!(names.compile("[JSONPatch{op: 'add', path: '/x', value: 1}]", &[patch]).is_ok());
        let object = Type::Object(made("Object").unwrap());
        assert!(names.compile("Object{spec: Object.spec{replicas: 2}}", &[object]).is_ok());
    }
}
