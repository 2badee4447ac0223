//! Type-checks a ValidatingAdmissionPolicy against the kinds that it matches, for `status.typeChecking`.
//!
//! The actual types are known only at run time, so these are warnings. Upstream:
//! `k8s.io/apiserver/pkg/admission/plugin/policy/validating/typechecking.go`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::Value;
use trireme_cel::{ObjectType, Type};
use trireme_machinery::schema::{Schema, Shape, TypeId};

use super::expressions::Environment;
use crate::check::JsonField;
use crate::{Kind, Registry};

/// The maximum number of kinds to check.
const MAX_KINDS: usize = 10;

/// A type-checking warning about an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The expression's field path: `spec.validations[0].expression`.
    pub field: String,
    /// The type errors, and the kinds that they apply to.
    pub text: String,
}

/// Type-checks a policy's expressions against the known kinds.
#[must_use]
pub fn warnings(policy: &Value, kinds: &Registry) -> Vec<Warning> {
    let spec = JsonField::field(policy, "spec");
    let param = spec.get_opt("paramKind").map(|param| {
        let (group, version) = trireme_machinery::gvk::split_api_version(param.str("apiVersion"));
        kinds.by_kind(group, version, param.str("kind")).map_or(Type::Dyn, |kind| type_of(&kind))
    });
    let envs: Vec<(String, Environment)> = matched_kinds(&spec, kinds)
        .iter()
        .map(|kind| {
            let mut env =
                Environment::new(param.is_some()).with_authorizer().with_types(&type_of(kind), param.as_ref());
            for variable in spec.list("variables") {
                let expression = env.compile(variable.str("expression"), &[]);
                let ty = expression.map_or(Type::Dyn, |expression| expression.output().clone());
                env = env.with_variable(variable.str("name"), ty);
            }
            (format!("{}/{}, Kind={}", kind.group, kind.version, kind.kind), env)
        })
        .collect();
    let mut warnings = Vec::new();
    for validation in spec.list("validations") {
        for key in ["expression", "messageExpression"] {
            let source = validation.str(key);
            if source.is_empty() {
                continue;
            }
            let issues = envs.iter().filter_map(|(kind, env)| Some(format!("{kind}: {}\n", env.issues(source)?)));
            let issues: Vec<String> = issues.collect();
            if !issues.is_empty() {
                warnings.push(Warning { field: validation.path.child(key).to_string(), text: issues.join("\n") });
            }
        }
    }
    warnings
}

/// The groups that a policy names, whose kinds are needed to type-check it.
#[must_use]
pub fn groups(policy: &Value) -> Vec<String> {
    let spec = JsonField::field(policy, "spec");
    let rules = spec.get("matchConstraints").list("resourceRules");
    let mut groups: Vec<String> = rules.iter().flat_map(|rule| sorted_strings(rule, "apiGroups")).collect();
    let param = spec.get("paramKind");
    groups.push(trireme_machinery::gvk::split_api_version(param.str("apiVersion")).0.to_owned());
    groups
}

/// The kinds that a policy's rules name explicitly, in order.
fn matched_kinds(spec: &JsonField<'_>, kinds: &Registry) -> Vec<Arc<Kind>> {
    let mut found: BTreeMap<(String, String, String), Arc<Kind>> = BTreeMap::new();
    for rule in spec.get("matchConstraints").list("resourceRules") {
        let [groups, versions, mut resources] =
            ["apiGroups", "apiVersions", "resources"].map(|key| sorted_strings(&rule, key));
        // Wildcard rules and subresources are skipped.
        if groups.iter().chain(&versions).any(|name| name.contains('*')) {
            continue;
        }
        resources.retain(|name| !name.contains(['*', '/']));
        let group_versions = groups.iter().flat_map(|group| versions.iter().map(move |version| (group, version)));
        for (group, version) in group_versions {
            for kind in resources.iter().filter_map(|resource| kinds.by_resource(group, version, resource)) {
                found.insert((kind.group.clone(), kind.version.clone(), kind.kind.clone()), kind);
            }
        }
    }
    found.into_values().take(MAX_KINDS).collect()
}

fn sorted_strings(node: &JsonField<'_>, key: &str) -> Vec<String> {
    let mut strings: Vec<String> = node.list(key).iter().map(|item| item.text().to_owned()).collect();
    strings.sort();
    strings
}

/// The CEL type of a kind's objects.
fn type_of(kind: &Kind) -> Type {
    TypeConverter { schema: &kind.schema, cached: HashMap::new(), stack: Vec::new() }.convert(kind.ty)
}

struct TypeConverter<'a> {
    schema: &'a Schema,
    cached: HashMap<TypeId, Type>,
    /// The enclosing object types.
    stack: Vec<TypeId>,
}

impl TypeConverter<'_> {
    fn convert(&mut self, ty: TypeId) -> Type {
        if let Some(cached) = self.cached.get(&ty) {
            return cached.clone();
        }
        // A schema may be recursive, but a CEL type may not.
        if self.stack.contains(&ty) {
            return Type::Dyn;
        }
        self.stack.push(ty);
        let schema = self.schema;
        let converted = match schema.shape(ty) {
            Shape::Bool => Type::Bool,
            Shape::Int32 | Shape::Int64 => Type::Int,
            Shape::Double => Type::Double,
            Shape::String | Shape::Duration => Type::String,
            Shape::Bytes => Type::Bytes,
            Shape::Time | Shape::MicroTime => Type::Timestamp,
            // Values with several forms are typed at run time.
            Shape::Any | Shape::Free | Shape::AnyOf(_) | Shape::Quantity | Shape::IntOrString => Type::Dyn,
            Shape::List { of, .. } => Type::list(self.convert(*of)),
            Shape::Map { of, .. } => Type::map(Type::String, self.convert(*of)),
            Shape::Object(object) => {
                let fields =
                    object.fields.iter().map(|field| (Arc::from(&*field.name), self.convert(field.ty))).collect();
                let name = match &*schema.get(ty).name {
                    "" => format!("object{}", ty.0),
                    name => name.to_owned(),
                };
                Type::Object(Arc::new(ObjectType { name: name.into(), fields, open: object.rest.is_some() }))
            }
        };
        self.stack.pop();
        self.cached.insert(ty, converted.clone());
        converted
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn policy(groups: &[&str], resources: &[&str], validations: Value) -> Value {
        let rule =
            json!({"apiGroups": groups, "apiVersions": ["v1"], "operations": ["CREATE"], "resources": resources});
        json!({"spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": validations}})
    }

    /// The examples from the policy documentation and from the conformance test.
    #[test]
    fn type_errors_are_reported_per_kind() {
        let validations = json!([
            {"expression": "object.spec.replicas > 1"},
            {"expression": "object.replicas > 1"},
            {"expression": "object.spec.replicas > '1'", "messageExpression": "'wants ' + object.spec.replicas"},
        ]);
        let found = warnings(&policy(&["apps"], &["deployments"], validations), Registry::builtin());
        let fields: Vec<&str> = found.iter().map(|warning| warning.field.as_str()).collect();
        assert_eq!(
            fields,
            [
                "spec.validations[1].expression",
                "spec.validations[2].expression",
                "spec.validations[2].messageExpression"
            ]
        );
        let first = "apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'replicas'\n | object.replicas > 1\n | ......^\n";
        assert_eq!(found[0].text, first);
        assert!(found[1].text.contains("found no matching overload for '_>_' applied to '(int, string)'"), "{found:?}");
        let two_kinds = policy(
            &["apps"],
            &["deployments", "replicasets", "deployments/scale"],
            json!([{"expression": "object.a"}]),
        );
        let found = warnings(&two_kinds, Registry::builtin());
        assert_eq!(found[0].text.matches("undefined field 'a'").count(), 2, "{found:?}");
    }

    #[test]
    fn wildcard_rules_are_skipped() {
        let invalid = json!([{"expression": "object.replicas > 1"}]);
        for (groups, resources) in [(["*"], ["deployments"]), (["apps"], ["*"]), (["nobody.example.com"], ["foos"])] {
            assert!(warnings(&policy(&groups, &resources, invalid.clone()), Registry::builtin()).is_empty());
        }
        let quantity = json!([{"expression": "object.spec.containers.all(c, quantity(c.resources.limits['cpu']).isGreaterThan(quantity('1')))"}]);
        assert!(warnings(&policy(&[""], &["pods"], quantity), Registry::builtin()).is_empty());
        let mut with_params = policy(&[""], &["pods"], json!([{"expression": "params.data.a == 1"}]));
        with_params["spec"]["paramKind"] = json!({"apiVersion": "v1", "kind": "ConfigMap"});
        assert_eq!(warnings(&with_params, Registry::builtin()).len(), 1);
        assert_eq!(groups(&with_params), ["", ""]);
    }
}
