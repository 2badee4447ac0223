//! An immutable index of roles and bindings.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::go::quote;
use trireme_machinery::labels::Selector;

use super::rule::PolicyRule;
use crate::types::user::service_account_name;
use crate::types::{Stored, UserInfo};

/// The role that a binding grants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RoleRef {
    /// The API group of the role.
    pub(crate) api_group: String,
    /// `Role` or `ClusterRole`.
    pub(crate) kind: String,
    /// The role's name.
    pub(crate) name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Subject {
    kind: String,
    name: String,
    namespace: String,
    /// See [`Grant::reason`].
    #[serde(skip)]
    reason: OnceLock<String>,
}

/// The scope of a binding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Cluster-wide.
    Cluster,
    /// In one namespace.
    Namespace(String),
}

/// A binding of subjects to a role.
#[derive(Debug)]
pub(crate) struct Binding {
    name: String,
    scope: Scope,
    subjects: Vec<Subject>,
    /// The role that it grants.
    pub(crate) role: RoleRef,
    revision: i64,
}

/// A binding that applies to the requesting user through one of its subjects.
pub(crate) struct Grant<'a> {
    /// The binding.
    pub(crate) binding: &'a Binding,
    subject: &'a Subject,
}

struct Role {
    rules: Vec<PolicyRule>,
    labels: BTreeMap<String, String>,
    /// Its aggregation selectors; usually empty.
    aggregation_selectors: Vec<Selector>,
    revision: i64,
}

type Key = (String, String);

/// The bindings of one scope, indexed by subject.
#[derive(Default)]
struct Bindings {
    all: Vec<Arc<Binding>>,
    by_user: foldhash::HashMap<String, Vec<usize>>,
    by_group: foldhash::HashMap<String, Vec<usize>>,
}

/// An index of all roles, and of all bindings by scope and subject.
#[derive(Default)]
pub(crate) struct Index {
    roles: foldhash::HashMap<Key, Arc<Role>>,
    /// The current rules of aggregated cluster roles. A controller writes them to the objects later.
    aggregated: HashMap<String, Vec<PolicyRule>>,
    cluster: Bindings,
    namespaces: foldhash::HashMap<String, Bindings>,
    bindings: HashMap<Key, Arc<Binding>>,
}

impl Index {
    /// Builds an index of these objects, reusing unchanged entries from this one.
    #[must_use]
    pub(crate) fn rebuild(
        &self,
        cluster_roles: &[Arc<Stored>],
        roles: &[Arc<Stored>],
        cluster_bindings: &[Arc<Stored>],
        bindings: &[Arc<Stored>],
    ) -> Self {
        let mut next = Self::default();
        for stored in cluster_roles.iter().chain(roles) {
            let key = key(stored);
            let existing = self.roles.get(&key).filter(|role| role.revision == stored.revision);
            next.roles.insert(key, existing.cloned().unwrap_or_else(|| Arc::new(Role::read(stored))));
        }
        for stored in cluster_bindings.iter().chain(bindings) {
            let key = key(stored);
            let existing = self.bindings.get(&key).filter(|binding| binding.revision == stored.revision);
            let binding = existing.cloned().unwrap_or_else(|| Arc::new(Binding::read(stored)));
            let scoped = match &binding.scope {
                Scope::Cluster => &mut next.cluster,
                Scope::Namespace(namespace) => next.namespaces.entry(namespace.clone()).or_default(),
            };
            scoped.add(binding.clone());
            next.bindings.insert(key, binding);
        }
        let aggregating = next
            .roles
            .iter()
            .filter(|((namespace, _), role)| namespace.is_empty() && !role.aggregation_selectors.is_empty());
        let names: Vec<String> = aggregating.map(|((_, name), _)| name.clone()).collect();
        for name in names {
            let mut rules = Vec::new();
            next.aggregate(&name, &mut HashSet::new(), &mut rules);
            next.aggregated.insert(name, rules);
        }
        next
    }

    /// Adds the rules of a cluster role and of the roles that it aggregates, visiting each once.
    fn aggregate<'a>(&'a self, name: &'a str, seen: &mut HashSet<&'a str>, rules: &mut Vec<PolicyRule>) {
        let Some(role) = self.roles.get(&(String::new(), name.to_owned())) else { return };
        if !seen.insert(name) {
            return;
        }
        for rule in &role.rules {
            if !rules.contains(rule) {
                rules.push(rule.clone());
            }
        }
        let cluster_roles = self.roles.iter().filter(|((namespace, _), _)| namespace.is_empty());
        let mut sources: Vec<&str> = cluster_roles
            .filter(|(_, other)| role.aggregation_selectors.iter().any(|selector| selector.matches(&other.labels)))
            .map(|((_, name), _)| name.as_str())
            .collect();
        sources.sort_unstable();
        for source in sources {
            self.aggregate(source, seen, rules);
        }
    }

    /// The bindings that apply to `user`: cluster-wide ones first, then those of the namespace.
    pub(crate) fn grants<'a>(&'a self, user: &'a UserInfo, namespace: &'a str) -> impl Iterator<Item = Grant<'a>> + 'a {
        let local = self.namespaces.get(namespace).map(|bindings| bindings.grants(user, namespace));
        self.cluster.grants(user, "").chain(local.into_iter().flatten())
    }

    /// The rules of the role that a binding in `namespace` (empty for a cluster role binding) references.
    pub(crate) fn rules_of(&self, role: &RoleRef, namespace: &str) -> Result<&[PolicyRule], String> {
        let missing = |resource: &str| format!("{resource}.{} {} not found", super::GROUP, quote(&role.name));
        let (key, resource) = match role.kind.as_str() {
            // Only validation prevents a ClusterRoleBinding from referencing a Role.
            "Role" if namespace.is_empty() => return Err(missing("role")),
            "Role" => ((namespace.to_owned(), role.name.clone()), "role"),
            "ClusterRole" => ((String::new(), role.name.clone()), "clusterrole"),
            other => return Err(format!("unsupported role reference kind: {}", quote(other))),
        };
        if let Some(rules) = self.aggregated.get(&role.name).filter(|_| resource == "clusterrole") {
            return Ok(rules);
        }
        match self.roles.get(&key) {
            Some(role) => Ok(&role.rules),
            None => Err(missing(resource)),
        }
    }
}

impl Bindings {
    fn add(&mut self, binding: Arc<Binding>) {
        let at = self.all.len();
        for subject in &binding.subjects {
            let (map, name) = match subject.kind.as_str() {
                "User" => (&mut self.by_user, subject.name.clone()),
                "Group" => (&mut self.by_group, subject.name.clone()),
                "ServiceAccount" => match (&binding.scope, subject.namespace.as_str()) {
                    (Scope::Cluster, "") => continue,
                    (Scope::Namespace(binding_namespace), "") => {
                        (&mut self.by_user, service_account_name(binding_namespace, &subject.name))
                    }
                    (_, namespace) => (&mut self.by_user, service_account_name(namespace, &subject.name)),
                },
                _ => continue,
            };
            map.entry(name).or_default().push(at);
        }
        self.all.push(binding);
    }

    fn grants<'a>(&'a self, user: &'a UserInfo, namespace: &'a str) -> impl Iterator<Item = Grant<'a>> + 'a {
        let by_group = user.groups.iter().filter_map(|group| self.by_group.get(group));
        let mut found: Vec<usize> =
            self.by_user.get(&user.name).into_iter().chain(by_group).flatten().copied().collect();
        found.sort_unstable();
        found.dedup();
        found.into_iter().filter_map(move |at| {
            let binding = self.all.get(at)?.as_ref();
            let subject = binding.subjects.iter().find(|subject| subject.matches(user, namespace))?;
            Some(Grant { binding, subject })
        })
    }
}

impl Subject {
    fn matches(&self, user: &UserInfo, namespace: &str) -> bool {
        match self.kind.as_str() {
            "User" => user.name == self.name,
            "Group" => user.in_group(&self.name),
            "ServiceAccount" => {
                let namespace = if self.namespace.is_empty() { namespace } else { &self.namespace };
                !namespace.is_empty() && user.name == service_account_name(namespace, &self.name)
            }
            _ => false,
        }
    }
}

impl Binding {
    /// The namespace of the roles that it may reference; empty for a cluster role binding.
    #[must_use]
    pub(crate) fn namespace(&self) -> &str {
        match &self.scope {
            Scope::Cluster => "",
            Scope::Namespace(namespace) => namespace,
        }
    }
}

impl Grant<'_> {
    /// The reason of a decision that this grant allows. It is formatted once, since every request needs one.
    pub(crate) fn reason(&self) -> &str {
        self.subject.reason.get_or_init(|| format!("RBAC: allowed by {}", self.describe()))
    }

    /// The grant in upstream's format: `RoleBinding "b/ns" of Role "r" to User "u"`.
    fn describe(&self) -> String {
        let Binding { name, scope, role, .. } = self.binding;
        let (binding_kind, name, binding_namespace) = match scope {
            Scope::Cluster => ("ClusterRoleBinding", quote(name), ""),
            Scope::Namespace(namespace) => ("RoleBinding", quote(&format!("{name}/{namespace}")), namespace.as_str()),
        };
        let subject = match self.subject.kind.as_str() {
            "ServiceAccount" => {
                let namespace =
                    if self.subject.namespace.is_empty() { binding_namespace } else { &self.subject.namespace };
                format!("ServiceAccount {}", quote(&format!("{}/{namespace}", self.subject.name)))
            }
            kind => format!("{kind} {}", quote(&self.subject.name)),
        };
        format!("{binding_kind} {name} of {} {} to {subject}", role.kind, quote(&role.name))
    }
}

fn key(stored: &Stored) -> Key {
    (stored.namespace.to_string(), stored.name.to_string())
}

impl Role {
    fn read(stored: &Stored) -> Self {
        let value = stored.value();
        let selectors = value.pointer("/aggregationRule/clusterRoleSelectors").and_then(Value::as_array);
        Self {
            rules: value.get("rules").and_then(|rules| Vec::deserialize(rules).ok()).unwrap_or_default(),
            labels: stored.labels.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            aggregation_selectors: selectors
                .into_iter()
                .flatten()
                .filter_map(|s| Selector::from_label_selector(s).ok())
                .collect(),
            revision: stored.revision,
        }
    }
}

impl Binding {
    fn read(stored: &Stored) -> Self {
        let value = stored.value();
        let scope = match &*stored.namespace {
            "" => Scope::Cluster,
            namespace => Scope::Namespace(namespace.to_owned()),
        };
        Self {
            name: stored.name.to_string(),
            scope,
            subjects: value.get("subjects").and_then(|list| Vec::deserialize(list).ok()).unwrap_or_default(),
            role: value.get("roleRef").and_then(|role| RoleRef::deserialize(role).ok()).unwrap_or_default(),
            revision: stored.revision,
        }
    }
}
