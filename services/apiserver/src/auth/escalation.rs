//! Prevents privilege escalation through RBAC.
//!
//! Writing a role requires holding all its rules, or the verb `escalate`. Writing a binding requires holding all rules
//! of its role, or the verb `bind`. Members of system:masters are exempt.

use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::{Reason, Status};

use super::attributes::Attributes;
use super::authorizer::Decider;
use super::rbac::{GROUP, PolicyRule, RoleRef, check_covers};
use crate::types::UserInfo;
use crate::types::user::quoted_list;

/// A write to an object in the RBAC API group.
pub(crate) struct Write<'a> {
    /// The requesting user.
    pub(crate) user: &'a UserInfo,
    /// `roles`, `clusterroles`, `rolebindings` or `clusterrolebindings`.
    pub(crate) resource: &'a str,
    /// Its namespace, or empty.
    pub(crate) namespace: &'a str,
    /// Its name in the request; empty on create.
    pub(crate) name: &'a str,
    /// The new object.
    pub(crate) object: &'a Value,
    /// The existing object, on update.
    pub(crate) old: Option<&'a Value>,
}

/// Rejects a write that would grant more permissions than the user holds. Only the four RBAC resources are checked.
pub(crate) fn check(decider: &Decider, write: &Write<'_>) -> Result<(), Status> {
    if write.user.is_privileged() {
        return Ok(());
    }
    if !matches!(write.resource, "roles" | "clusterroles" | "rolebindings" | "clusterrolebindings")
        || write.old.is_some_and(|old| only_changes_gc_fields(write.object, old))
    {
        return Ok(());
    }
    if write.resource.ends_with("roles") { check_role(decider, write) } else { check_binding(decider, write) }
}

fn check_role(decider: &Decider, write: &Write<'_>) -> Result<(), Status> {
    let escalate = Attributes::resource("escalate", GROUP, write.resource).for_object(write.namespace, write.name);
    if decider.authorize(write.user, &escalate).allowed() {
        return Ok(());
    }
    let rules = write.object.get("rules").and_then(|rules| Vec::deserialize(rules).ok()).unwrap_or_default();
    confirm_no_escalation(decider, write, &rules)?;
    // An aggregation rule can collect any permission, so it requires all permissions.
    if (has_aggregation_rule(write.object) || write.old.is_some_and(has_aggregation_rule))
        && confirm_no_escalation(decider, write, &full_authority_rules()).is_err()
    {
        let message = "must have cluster-admin privileges to use the aggregationRule";
        return Err(Status::forbidden(&GroupResource::new(GROUP, write.resource), name_of(write), message));
    }
    Ok(())
}

fn check_binding(decider: &Decider, write: &Write<'_>) -> Result<(), Status> {
    let role = write.object.get("roleRef").and_then(|role| RoleRef::deserialize(role).ok()).unwrap_or_default();
    if may_bind(decider, write, &role) {
        return Ok(());
    }
    let index = decider.rbac().index();
    let rules = index.rules_of(&role, write.namespace).map_err(|_| role_not_found(&role))?;
    confirm_no_escalation(decider, write, rules)
}

fn role_not_found(role: &RoleRef) -> Status {
    let Some(resource) = resource_of(role) else {
        return Status::failure(
            500,
            Reason::Unknown,
            format!("unsupported role reference kind: {}", quote(&role.kind)),
        );
    };
    Status::not_found(&GroupResource::new(GROUP, resource), &role.name)
}

fn resource_of(role: &RoleRef) -> Option<&'static str> {
    match role.kind.as_str() {
        "ClusterRole" => Some("clusterroles"),
        "Role" => Some("roles"),
        _ => None,
    }
}

fn has_aggregation_rule(role: &Value) -> bool {
    role.pointer("/aggregationRule/clusterRoleSelectors").and_then(Value::as_array).is_some_and(|list| !list.is_empty())
}

/// The rules that grant every permission.
pub(super) fn full_authority_rules() -> [PolicyRule; 2] {
    let star = || vec!["*".to_owned()];
    [
        PolicyRule { verbs: star(), api_groups: star(), resources: star(), ..PolicyRule::default() },
        PolicyRule { verbs: star(), non_resource_urls: star(), ..PolicyRule::default() },
    ]
}

fn name_of<'a>(write: &Write<'a>) -> &'a str {
    write.object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or(write.name)
}

fn may_bind(decider: &Decider, write: &Write<'_>, role: &RoleRef) -> bool {
    let Some(resource) = resource_of(role) else { return false };
    let bind = Attributes::resource("bind", &role.api_group, resource).for_object(write.namespace, &role.name);
    decider.authorize(write.user, &bind).allowed()
}

/// Whether an update only changes what the garbage collector needs: owners and finalizers.
pub(crate) fn only_changes_gc_fields(new: &Value, old: &Value) -> bool {
    let strip = |value: &Value| {
        let mut value = value.clone();
        if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
            for field in ["ownerReferences", "finalizers", "managedFields"] {
                meta.remove(field);
            }
        }
        value
    };
    strip(old) == strip(new)
}

fn confirm_no_escalation(decider: &Decider, write: &Write<'_>, rules: &[PolicyRule]) -> Result<(), Status> {
    let (owner_rules, errors) = decider.rbac().rules_for(write.user, write.namespace);
    let Err(missing) = check_covers(&owner_rules, rules) else { return Ok(()) };
    let mut message = format!(
        "user {} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        quote(&write.user.name),
        quoted_list(&write.user.groups),
        missing.lines().join("\n"),
    );
    if !errors.is_empty() {
        message.push_str(&format!("; resolution errors: [{}]", errors.join(" ")));
    }
    Err(Status::forbidden(&GroupResource::new(GROUP, write.resource), name_of(write), &message))
}
