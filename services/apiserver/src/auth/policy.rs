//! Kubernetes' default roles and bindings, parsed from the tables in `policy/`.

use serde_json::{Value, json};

use super::rbac::{GROUP, PolicyRule};

const CLUSTER_ROLES: &str = include_str!("policy/cluster-roles.txt");
const CLUSTER_ROLE_BINDINGS: &str = include_str!("policy/cluster-role-bindings.txt");
const ROLES: &str = include_str!("policy/roles.txt");
const ROLE_BINDINGS: &str = include_str!("policy/role-bindings.txt");
/// Trireme-specific: shard leases, sync leases, and the built-in services that Kubernetes has as add-ons.
const TRIREME_CLUSTER_ROLES: &str = include_str!("policy/own-cluster-roles.txt");
const TRIREME_CLUSTER_ROLE_BINDINGS: &str = include_str!("policy/own-cluster-role-bindings.txt");
const TRIREME_ROLES: &str = include_str!("policy/own-roles.txt");
const TRIREME_ROLE_BINDINGS: &str = include_str!("policy/own-role-bindings.txt");

/// The bindings that let every user query the recorder, which then checks their access to the object, and let
/// components send it spans.
pub(crate) const RECORDER_BINDINGS: [&str; 2] = ["trireme:history-reader", "trireme:span-writer"];
/// The name of the roles and bindings that only a cluster with simulated nodes has.
pub(crate) const SIMULATOR: &str = "trireme:simulator";

const BOOTSTRAPPING: &str = "kubernetes.io/bootstrapping";
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// A bootstrap role.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Role {
    /// Its namespace; empty for a cluster role.
    pub(crate) namespace: String,
    /// Its name.
    pub(crate) name: String,
    /// Its rules.
    pub(crate) rules: Vec<PolicyRule>,
    /// The role into which its rules are aggregated.
    pub(crate) aggregate_to: Option<String>,
    /// If set, the role has no rules of its own and aggregates the roles whose `aggregate_to` has this value.
    pub(crate) aggregate_from: Option<String>,
}

/// A bootstrap binding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Binding {
    /// Its namespace; empty for a cluster role binding.
    pub(crate) namespace: String,
    /// Its name.
    pub(crate) name: String,
    /// `Role` or `ClusterRole`.
    pub(crate) role_kind: String,
    /// The role that it grants.
    pub(crate) role: String,
    /// `user:…`, `group:…` or `sa:namespace/name`.
    pub(crate) subjects: Vec<String>,
}

/// All default roles: cluster roles first, then namespaced ones.
#[must_use]
pub(crate) fn roles() -> Vec<Role> {
    let mut roles = parse_roles(CLUSTER_ROLES, false);
    roles.extend(parse_roles(TRIREME_CLUSTER_ROLES, false));
    roles.extend(parse_roles(ROLES, true));
    roles.extend(parse_roles(TRIREME_ROLES, true));
    roles
}

/// All default bindings: cluster role bindings first, then namespaced ones.
#[must_use]
pub(crate) fn bindings() -> Vec<Binding> {
    let mut bindings = parse_bindings(CLUSTER_ROLE_BINDINGS, false);
    bindings.extend(parse_bindings(TRIREME_CLUSTER_ROLE_BINDINGS, false));
    bindings.extend(parse_bindings(ROLE_BINDINGS, true));
    bindings.extend(parse_bindings(TRIREME_ROLE_BINDINGS, true));
    bindings
}

/// The permissions of every node: the rules of the role system:node.
#[must_use]
pub(crate) fn node_rules() -> Vec<PolicyRule> {
    let node = parse_roles(CLUSTER_ROLES, false).into_iter().find(|role| role.name == "system:node");
    node.map(|role| role.rules).unwrap_or_default()
}

fn data_lines(table: &str) -> impl Iterator<Item = &str> {
    table.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty())
}

fn parse_roles(table: &str, namespaced: bool) -> Vec<Role> {
    let mut roles: Vec<Role> = Vec::new();
    for line in data_lines(table) {
        if let Some(rule) = line.strip_prefix("  ") {
            if let Some(role) = roles.last_mut() {
                role.rules.push(parse_rule(rule));
            }
            continue;
        }
        let mut role = Role::default();
        let mut words = line.split_whitespace();
        if namespaced {
            role.namespace = words.next().unwrap_or_default().to_owned();
        }
        role.name = words.next().unwrap_or_default().to_owned();
        for word in words {
            match word.split_at(1) {
                ("+", target) => role.aggregate_to = Some(target.to_owned()),
                ("<", source) => role.aggregate_from = Some(source.to_owned()),
                _ => {}
            }
        }
        roles.push(role);
    }
    roles
}

fn parse_rule(line: &str) -> PolicyRule {
    let mut columns = line.split(" | ").map(str::trim);
    let mut next = || -> Vec<String> {
        let column = columns.next().unwrap_or_default();
        column.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    let verbs = next();
    let groups = next();
    if groups == ["url"] {
        return PolicyRule { verbs, non_resource_urls: next(), ..PolicyRule::default() };
    }
    let api_groups = groups.into_iter().map(|group| if group == "core" { String::new() } else { group }).collect();
    PolicyRule { verbs, api_groups, resources: next(), resource_names: next(), ..PolicyRule::default() }
}

fn parse_bindings(table: &str, namespaced: bool) -> Vec<Binding> {
    data_lines(table)
        .filter_map(|line| {
            let (head, tail) = line.split_once(" -> ")?;
            let (role, subjects) = tail.split_once(" =")?;
            let (role_kind, role) = role.split_once(' ')?;
            let (namespace, name) = if namespaced { head.split_once(' ')? } else { ("", head) };
            Some(Binding {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                role_kind: role_kind.to_owned(),
                role: role.to_owned(),
                subjects: subjects.split_whitespace().map(str::to_owned).collect(),
            })
        })
        .collect()
}

fn metadata(namespace: &str, name: &str) -> Value {
    // A selector for Kubernetes' defaults must not match Trireme's.
    let owner = if name.starts_with("trireme:") { "trireme-defaults" } else { "rbac-defaults" };
    let mut metadata = json!({
        "name": name,
        "labels": {BOOTSTRAPPING: owner},
        "annotations": {AUTOUPDATE: "true"},
    });
    if !namespace.is_empty() {
        metadata["namespace"] = json!(namespace);
    }
    metadata
}

fn aggregation_label(role: &str) -> String {
    format!("{GROUP}/aggregate-to-{role}")
}

impl Role {
    /// The role as an API object.
    #[must_use]
    pub(crate) fn object(&self) -> Value {
        let kind = if self.namespace.is_empty() { "ClusterRole" } else { "Role" };
        let mut object = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": kind,
            "metadata": metadata(&self.namespace, &self.name),
            "rules": self.rules,
        });
        if let Some(target) = &self.aggregate_to {
            object["metadata"]["labels"][aggregation_label(target)] = json!("true");
        }
        if let Some(source) = &self.aggregate_from {
            object["rules"] = Value::Null;
            object["aggregationRule"] =
                json!({"clusterRoleSelectors": [{"matchLabels": {aggregation_label(source): "true"}}]});
        }
        object
    }
}

impl Binding {
    /// The binding as an API object.
    #[must_use]
    pub(crate) fn object(&self) -> Value {
        let kind = if self.namespace.is_empty() { "ClusterRoleBinding" } else { "RoleBinding" };
        let mut object = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": kind,
            "metadata": metadata(&self.namespace, &self.name),
            "roleRef": {"apiGroup": GROUP, "kind": self.role_kind, "name": self.role},
        });
        if !self.subjects.is_empty() {
            object["subjects"] = self.subjects.iter().filter_map(|subject| subject_object(subject)).collect();
        }
        object
    }
}

fn subject_object(subject: &str) -> Option<Value> {
    let (kind, name) = subject.split_once(':')?;
    Some(match kind {
        "user" => json!({"apiGroup": GROUP, "kind": "User", "name": name}),
        "group" => json!({"apiGroup": GROUP, "kind": "Group", "name": name}),
        _ => {
            let (namespace, name) = name.split_once('/')?;
            json!({"kind": "ServiceAccount", "name": name, "namespace": namespace})
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_are_complete() {
        let roles = roles();
        let is_upstream = |namespace: &str, name: &str| namespace.is_empty() && !name.starts_with("trireme:");
        assert_eq!(
            roles.iter().filter(|role| is_upstream(&role.namespace, &role.name)).count(),
            73,
            "upstream has 73 default cluster roles"
        );
        assert_eq!(bindings().iter().filter(|binding| is_upstream(&binding.namespace, &binding.name)).count(), 54);
        for role in &roles {
            assert!(role.aggregate_from.is_some() || !role.rules.is_empty(), "{} has no rules", role.name);
        }
    }

    #[test]
    fn reads_a_role() {
        let admin = &parse_roles("cluster-admin\n  * | * | *\n  get | url | /version,/healthz/*\n", false)[0];
        assert_eq!(admin.rules[0].resources, ["*"]);
        assert_eq!(admin.rules[1].non_resource_urls, ["/version", "/healthz/*"]);
        let core = &parse_roles("kube-system r\n  get | core,apps | pods,pods/log | a,b\n", true)[0];
        assert_eq!(
            (core.namespace.as_str(), core.rules[0].api_groups.as_slice()),
            ("kube-system", &["".to_owned(), "apps".to_owned()][..])
        );
        assert_eq!(core.rules[0].resource_names, ["a", "b"]);
    }

    #[test]
    fn aggregated_roles_have_a_selector() {
        let view = roles().into_iter().find(|role| role.name == "view").map(|role| role.object()).unwrap();
        assert_eq!(view["rules"], Value::Null);
        assert_eq!(view["metadata"]["labels"]["rbac.authorization.k8s.io/aggregate-to-edit"], "true");
        assert!(view.pointer("/aggregationRule/clusterRoleSelectors/0/matchLabels").is_some());
    }
}
