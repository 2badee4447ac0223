//! The compiled policies and their bindings.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_kinds::admission::Environment;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::{meta, tree};

use super::params::ParamRef;
use crate::admission::expressions::{Conditions, Variable};
use crate::admission::matching::Criteria;
use crate::types::{Derived, Objects, Stored};

/// The part specific to a policy kind: validations or mutations.
pub(super) trait Rules: Send + Sync + 'static {
    /// Compiles the rules from a policy's `spec`, whose variables are already declared in `env`.
    fn compile(spec: &Value, env: Environment) -> Self;
}

/// A compiled policy.
pub(super) struct Policy<R> {
    pub(super) name: String,
    /// The revision that was compiled.
    revision: i64,
    /// The writes that the policy matches.
    pub(super) criteria: Result<Criteria, String>,
    /// The kind of its parameters.
    pub(super) param_kind: Option<GroupVersionKind>,
    /// Whether a write proceeds if the policy cannot be evaluated.
    pub(super) fail_open: bool,
    pub(super) conditions: Conditions,
    pub(super) variables: Arc<[Variable]>,
    pub(super) rules: R,
}

/// A policy binding.
pub(super) struct Binding {
    pub(super) name: String,
    /// Narrows the writes that the policy matches.
    pub(super) criteria: Result<Criteria, String>,
    pub(super) params: Option<ParamRef>,
    /// `validationActions`: how a failed validation is handled.
    pub(super) actions: Vec<String>,
}

/// A policy with its bindings.
pub(super) struct BoundPolicy<R> {
    pub(super) policy: Arc<Policy<R>>,
    pub(super) bindings: Vec<Binding>,
}

/// All policies of a kind.
pub(super) struct PolicySource<R> {
    objects: Arc<dyn Objects>,
    policies: Arc<Kind>,
    bindings: Arc<Kind>,
    cache: Derived<Arc<[BoundPolicy<R>]>, 2>,
}

// === impl PolicySource ===

impl<R: Rules> PolicySource<R> {
    pub(super) fn new(objects: Arc<dyn Objects>, policies: Arc<Kind>, bindings: Arc<Kind>) -> Self {
        Self { objects, policies, bindings, cache: Derived::default() }
    }

    /// Whether a policy may match the resource, or the policies have yet to be compiled.
    pub(super) fn is_costly(&self, resource: &str) -> bool {
        let reader = self.objects.reader();
        let may_match =
            |bound: &BoundPolicy<R>| bound.policy.criteria.as_ref().is_ok_and(|criteria| criteria.may_match(resource));
        let matched = self.cache.peek(reader, [&self.policies, &self.bindings], |bound| bound.iter().any(may_match));
        matched.unwrap_or_else(|| !reader.list(&self.bindings, None).is_empty())
    }

    /// The current policies that have bindings, sorted by name. Unchanged policies are not recompiled.
    pub(super) fn current(&self) -> Arc<[BoundPolicy<R>]> {
        let reader = self.objects.reader();
        self.cache.get(reader, [&self.policies, &self.bindings], |previous| {
            let mut bindings: HashMap<String, Vec<Binding>> = HashMap::new();
            for stored in reader.list(&self.bindings, None) {
                let binding = stored.value();
                let policy = binding["spec"]["policyName"].as_str().unwrap_or_default();
                bindings.entry(policy.to_owned()).or_default().push(Binding::read(&binding));
            }
            let find_compiled = |stored: &Stored| {
                let mut compiled = previous.iter().map(|bound| &bound.policy);
                compiled.find(|policy| policy.revision == stored.revision && *policy.name == *stored.name).cloned()
            };
            let bound = reader.list(&self.policies, None).into_iter().filter_map(|stored| {
                let bindings = bindings.remove(&*stored.name)?;
                let policy = find_compiled(&stored).unwrap_or_else(|| Arc::new(Policy::compile(&stored)));
                Some(BoundPolicy { policy, bindings })
            });
            bound.collect()
        })
    }
}

// === impl Policy ===

impl<R: Rules> Policy<R> {
    fn compile(stored: &Stored) -> Self {
        let policy = stored.value();
        let spec = &policy["spec"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let param_kind = spec.get("paramKind").filter(|kind| !kind.is_null());
        let param_kind =
            param_kind.map(|kind| GroupVersionKind::from_api_version(&text(&kind["apiVersion"]), text(&kind["kind"])));
        let env = Environment::new(param_kind.is_some()).with_authorizer();
        let (variables, env) = Variable::compile_all(&spec["variables"], env);
        let fail_open = spec["failurePolicy"] == "Ignore";
        Self {
            name: meta::name(&policy).to_owned(),
            revision: stored.revision,
            criteria: criteria(&spec["matchConstraints"]),
            param_kind,
            fail_open,
            conditions: Conditions::compile(&spec["matchConditions"], &env, fail_open),
            variables,
            rules: R::compile(spec, env),
        }
    }
}

// === impl Binding ===

impl Binding {
    fn read(binding: &Value) -> Self {
        let spec = &binding["spec"];
        Self {
            name: meta::name(binding).to_owned(),
            criteria: criteria(&spec["matchResources"]),
            params: spec.get("paramRef").filter(|reference| !reference.is_null()).map(ParamRef::read),
            actions: tree::texts(spec, &["validationActions"]),
        }
    }
}

fn criteria(resources: &Value) -> Result<Criteria, String> {
    Criteria::from_policy(resources).map_err(|error| error.to_string())
}
