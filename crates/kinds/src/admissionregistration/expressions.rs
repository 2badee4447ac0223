//! The CEL environment of webhooks and policies, and type checking against it.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use trireme_cel::{Env, Error, Expression, ObjectType, Type, authorizer};

/// The variables that expressions can use.
#[derive(Debug, Clone)]
pub struct Environment {
    env: Env,
    variables: BTreeMap<Arc<str>, Type>,
}

impl Environment {
    /// `object`, `oldObject`, `request`, `namespaceObject`, and `params` if there are any.
    #[must_use]
    pub fn new(has_params: bool) -> Self {
        let mut env = Env::kubernetes()
            .variable("object", Type::Dyn)
            .variable("oldObject", Type::Dyn)
            .variable("namespaceObject", namespace_type())
            .variable("request", request_type());
        if has_params {
            env = env.variable("params", Type::Dyn);
        }
        Self { env, variables: BTreeMap::new() }
    }

    /// For authorization: only `request`, the spec of a SubjectAccessReview.
    #[must_use]
    pub fn for_authorization() -> Self {
        Self { env: Env::kubernetes().variable("request", access_review_type()), variables: BTreeMap::new() }
    }

    /// For a `messageExpression`, which may not use the authorizer.
    pub(super) fn for_message_expression(mut self) -> Self {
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
        self.env = self.env.objects(patch_object_type);
        self
    }

    /// Adds `variables.name`, with the type of its expression.
    #[must_use]
    pub fn with_variable(mut self, name: &str, ty: Type) -> Self {
        self.variables.insert(name.into(), ty);
        let variables = ObjectType { name: "kubernetes.variables".into(), fields: self.variables.clone(), open: false };
        self.env = self.env.variable("variables", Type::Object(Arc::new(variables)));
        self
    }

    /// Sets the concrete types of the objects and parameters.
    pub(super) fn with_types(mut self, object: &Type, params: Option<&Type>) -> Self {
        let typed = [("object", Some(object)), ("oldObject", Some(object)), ("params", params)];
        for (name, ty) in typed {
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

    /// Compiles an expression whose result must have one of the `expected` types, or any type if that is empty. The
    /// error is the message for the client.
    pub fn compile(&self, source: &str, expected: &[Type]) -> Result<Expression, String> {
        let expression = self.env.compile(source).map_err(|error| error.rejection_message())?;
        let found = expression.output();
        if expected.is_empty() || expected.contains(found) {
            return Ok(expression);
        }
        let type_names: Vec<String> = expected.iter().map(go_type_name).collect();
        let expected =
            if type_names.len() == 1 { type_names.concat() } else { format!("one of [{}]", type_names.join(" ")) };
        Err(format!("must evaluate to {expected} but got {}", go_type_name(found)))
    }
}

/// The result type of an `ApplyConfiguration`, or the element type of a `JSONPatch` result.
#[must_use]
pub fn patch_object_type(name: &str) -> Option<Arc<ObjectType>> {
    if name == "JSONPatch" {
        let string_field = |name: &str| (Arc::from(name), Type::String);
        let fields =
            [string_field("op"), string_field("from"), string_field("path"), ("value".into(), Type::Dyn)].into();
        return Some(Arc::new(ObjectType { name: name.into(), fields, open: false }));
    }
    let is_object = name.strip_prefix("Object").is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    is_object.then(|| Arc::new(ObjectType { name: name.into(), fields: BTreeMap::new(), open: true }))
}

/// A type as Go prints it.
fn go_type_name(ty: &Type) -> String {
    match ty {
        Type::Null | Type::Duration | Type::Timestamp => ty.name().to_owned(),
        _ => ty.to_string(),
    }
}

fn object_type(name: &str, fields: &[(&str, Type)]) -> Type {
    let fields = fields.iter().map(|(name, ty)| (Arc::from(*name), ty.clone())).collect();
    Type::Object(Arc::new(ObjectType { name: name.into(), fields, open: false }))
}

/// The type of an admission request, without the objects.
fn request_type() -> Type {
    let string = Type::String;
    let kind = object_type(
        "kubernetes.GroupVersionKind",
        &[("group", string.clone()), ("version", string.clone()), ("kind", string.clone())],
    );
    let resource = object_type(
        "kubernetes.GroupVersionResource",
        &[("group", string.clone()), ("version", string.clone()), ("resource", string.clone())],
    );
    let strings = Type::list(string.clone());
    let user = object_type(
        "kubernetes.UserInfo",
        &[
            ("username", string.clone()),
            ("uid", string.clone()),
            ("groups", strings.clone()),
            ("extra", Type::map(string.clone(), strings)),
        ],
    );
    object_type(
        "kubernetes.AdmissionRequest",
        &[
            ("kind", kind.clone()),
            ("resource", resource.clone()),
            ("subResource", string.clone()),
            ("requestKind", kind),
            ("requestResource", resource),
            ("requestSubResource", string.clone()),
            ("name", string.clone()),
            ("namespace", string.clone()),
            ("operation", string),
            ("userInfo", user),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    )
}

/// The type of an authorization request.
fn access_review_type() -> Type {
    let string = Type::String;
    let strings = Type::list(string.clone());
    let requirement = object_type(
        "kubernetes.SelectorRequirement",
        &[("key", string.clone()), ("operator", string.clone()), ("values", strings.clone())],
    );
    let selector = |name: &str| {
        object_type(name, &[("rawSelector", string.clone()), ("requirements", Type::list(requirement.clone()))])
    };
    let resource = object_type(
        "kubernetes.ResourceAttributes",
        &[
            ("namespace", string.clone()),
            ("verb", string.clone()),
            ("group", string.clone()),
            ("version", string.clone()),
            ("resource", string.clone()),
            ("subresource", string.clone()),
            ("name", string.clone()),
            ("fieldSelector", selector("kubernetes.FieldSelectorAttributes")),
            ("labelSelector", selector("kubernetes.LabelSelectorAttributes")),
        ],
    );
    let path = object_type("kubernetes.NonResourceAttributes", &[("path", string.clone()), ("verb", string.clone())]);
    object_type(
        "kubernetes.SubjectAccessReviewSpec",
        &[
            ("resourceAttributes", resource),
            ("nonResourceAttributes", path),
            ("user", string.clone()),
            ("groups", strings.clone()),
            ("extra", Type::map(string.clone(), strings)),
            ("uid", string.clone()),
        ],
    )
}

fn namespace_type() -> Type {
    let string = Type::String;
    let strings = Type::list(string.clone());
    let labels = Type::map(string.clone(), string.clone());
    let metadata = object_type(
        "kubernetes.NamespaceMetadata",
        &[
            ("name", string.clone()),
            ("generateName", string.clone()),
            ("namespace", string.clone()),
            ("labels", labels.clone()),
            ("annotations", labels),
            ("UID", string.clone()),
            ("creationTimestamp", Type::Timestamp),
            ("deletionGracePeriodSeconds", Type::Int),
            ("deletionTimestamp", Type::Timestamp),
            ("generation", Type::Int),
            ("resourceVersion", string.clone()),
            ("finalizers", strings.clone()),
        ],
    );
    let condition = object_type(
        "kubernetes.NamespaceCondition",
        &[
            ("status", string.clone()),
            ("type", string.clone()),
            ("lastTransitionTime", Type::Timestamp),
            ("message", string.clone()),
            ("reason", string.clone()),
        ],
    );
    let status = object_type("kubernetes.NamespaceStatus", &[("conditions", Type::list(condition)), ("phase", string)]);
    let spec = object_type("kubernetes.NamespaceSpec", &[("finalizers", strings)]);
    object_type("kubernetes.Namespace", &[("metadata", metadata), ("spec", spec), ("status", status)])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As recorded from Kubernetes 1.37, and as in its policy documentation.
    #[test]
    fn expressions_are_type_checked() {
        let env = Environment::new(true).with_authorizer().with_patches().with_variable("environment", Type::String);
        for expression in [
            "object.spec.replicas <= params.maxReplicas",
            "request.userInfo.username != 'bob' && 'admins' in request.userInfo.groups && request.operation == 'CREATE'",
            "variables.environment == 'prod' && namespaceObject.metadata.labels['env'] == 'prod'",
            "authorizer.group('').resource('pods').check('delete').allowed() && authorizer.requestResource.check('*').allowed()",
        ] {
            env.compile(expression, &[Type::Bool]).unwrap_or_else(|error| panic!("{expression}: {error}"));
        }
        let compile_error = |expression, expected: &[Type]| env.compile(expression, expected).unwrap_err();
        assert_eq!(compile_error("'x'", &[Type::Bool]), "must evaluate to bool but got string");
        assert_eq!(
            compile_error("1", &[Type::String, Type::Null]),
            "must evaluate to one of [string null_type] but got int"
        );
        assert!(
            compile_error("variables.nope", &[])
                .starts_with("compilation failed: ERROR: <input>:1:10: undefined field 'nope'")
        );
        let patch = Type::list(Type::Object(patch_object_type("JSONPatch").unwrap()));
        assert!(env.compile("[JSONPatch{op: 'add', path: '/x', value: 1}]", &[patch]).is_ok());
        let object = Type::Object(patch_object_type("Object").unwrap());
        assert!(env.compile("Object{spec: Object.spec{replicas: 2}}", &[object]).is_ok());
    }
}
