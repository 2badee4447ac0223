//! Identifies the component that rejected a request from the error message, whether the caller or a controller received
//! it.

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::model::text::{between, namespace_arg, quoted};
use crate::model::{Component, Finding, Reason};
use crate::rules::remedies::REJECTIONS;

/// Admission messages and their reasons. The first match counts.
const ADMISSION_REASONS: [(&str, &str); 16] = [
    ("exceeded quota", "ExceededQuota"),
    ("failed quota", "FailedQuota"),
    ("insufficient quota", "InsufficientQuota"),
    ("violates PodSecurity", "PodSecurity"),
    ("denied the request", "WebhookDenied"),
    ("failed calling webhook", "WebhookFailed"),
    ("ValidatingAdmissionPolicy '", "ValidatingAdmissionPolicy"),
    ("error looking up service account", "ServiceAccountNotFound"),
    ("being terminated", "NamespaceTerminating"),
    ("no PriorityClass with name", "PriorityClassNotFound"),
    ("pod rejected: RuntimeClass", "RuntimeClassNotFound"),
    ("pod rejected: ", "RuntimeClassOverhead"),
    ("usage per", "LimitRange"),
    ("limit to request ratio", "LimitRange"),
    ("is restricted to", "NodeRestriction"),
    ("is forbidden", "Forbidden"),
];

/// The finding if the message is a rejection. `subject` names the object of the request.
pub(crate) fn diagnose(subject: &str, message: &str) -> Option<Finding> {
    if let Some(denial) = AuthzDenial::parse(message) {
        return Some(denial.to_finding());
    }
    if message.contains("attempting to grant RBAC permissions not currently held") {
        let sentence = format!("{subject} would grant more than its author may do: {message}");
        return Some(Finding::new(Component::Authorization, Reason::Escalation, sentence));
    }
    // The rest is free text from the webhook or policy.
    let prefix = message.split("denied ").next().unwrap_or_default();
    if prefix.contains(" is invalid: ") || prefix.contains("strict decoding error") {
        let finding =
            Finding::new(Component::Validation, Reason::Invalid, format!("{subject} is not valid: {message}"));
        return Some(finding.advise(REJECTIONS, message));
    }
    let (_, reason) = ADMISSION_REASONS.iter().find(|(pattern, _)| message.contains(pattern))?;
    let rejecter = rejecting_rule(reason, message)
        .map(|rejecter| format!("{rejecter} rejected {subject}"))
        .unwrap_or(format!("{subject} was rejected"));
    let sentence = format!("{rejecter}: {}", strip_forbidden_prefix(message));
    Some(Finding::new(Component::Admission, *reason, sentence).quoting(message).advise(REJECTIONS, prefix))
}

/// Names the quota, webhook or policy that rejected the request.
fn rejecting_rule(reason: &str, message: &str) -> Option<String> {
    let extract = |before, after, kind: &str| Some(format!("{kind} {}", between(message, before, after)?));
    match reason {
        "ExceededQuota" => extract("exceeded quota: ", ",", "ResourceQuota"),
        "FailedQuota" => extract("failed quota: ", ":", "ResourceQuota"),
        "PodSecurity" => extract("violates PodSecurity \"", "\"", "The Pod security standard"),
        "WebhookDenied" | "WebhookFailed" => extract("webhook \"", "\"", "The admission webhook"),
        "ValidatingAdmissionPolicy" => extract("ValidatingAdmissionPolicy '", "'", "ValidatingAdmissionPolicy"),
        _ => None,
    }
}

/// The message without the prefix that all rejections have.
fn strip_forbidden_prefix(message: &str) -> &str {
    message.split_once(" is forbidden: ").map_or(message, |(_, reason)| reason)
}

/// An authorizer's message: `User "ann" cannot get resource "pods" in API group "" in the namespace "default"`.
pub(crate) struct AuthzDenial<'a> {
    pub(crate) user: &'a str,
    pub(crate) verb: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) group: &'a str,
    pub(crate) namespace: &'a str,
}

impl<'a> AuthzDenial<'a> {
    pub(crate) fn parse(message: &'a str) -> Option<Self> {
        let (_, rest) = message.split_once("User \"")?;
        let (user, rest) = rest.split_once("\" cannot ")?;
        let (verb, rest) = rest.split_once(' ')?;
        let resource = between(rest, "resource \"", "\"").or_else(|| between(rest, "path \"", "\""))?;
        let group = between(rest, "API group \"", "\"").unwrap_or_default();
        Some(Self { user, verb, resource, group, namespace: between(rest, "namespace \"", "\"").unwrap_or_default() })
    }

    /// Says why the first of these rules that is about the same resource does not match.
    pub(crate) fn near_miss(&self, rules: &[Value]) -> Option<String> {
        let has = |rule: &Value, key: &str, value: &str| items(&rule[key]).any(|entry| entry == value || entry == "*");
        let parent = self.resource.split('/').next()?;
        let rule =
            [self.resource, parent].iter().find_map(|name| rules.iter().find(|rule| has(rule, "resources", name)))?;
        let problem = if !has(rule, "resources", self.resource) {
            format!("does not cover the subresource {}", self.resource)
        } else if !has(rule, "apiGroups", self.group) {
            format!("lacks the API group {:?}", self.group)
        } else if !has(rule, "verbs", self.verb) {
            format!("lacks the verb {}", self.verb)
        } else if matches!(self.verb, "create" | "deletecollection" | "list" | "watch") {
            format!("has resourceNames, and so never matches {} without a name", self.verb)
        } else {
            "has other resourceNames".to_owned()
        };
        Some(format!("The closest rule {problem}: {rule}"))
    }

    pub(crate) fn to_finding(&self) -> Finding {
        let Self { user, verb, resource, group, namespace } = self;
        if *user == "system:anonymous" {
            let sentence = "The request has no valid credentials, and anonymous access is denied.";
            return Finding::new(Component::Authentication, Reason::Anonymous, sentence)
                .next("kubectl config view --minify: does its user have a token or a client certificate?");
        }
        let scope = if namespace.is_empty() { String::new() } else { format!(" in namespace {namespace}") };
        let group_resource = if group.is_empty() { (*resource).to_owned() } else { format!("{resource}.{group}") };
        let sentence = format!("No rule allows {user} to {verb} {group_resource}{scope}.");
        // A cluster-wide request can only be allowed by a ClusterRole.
        let (role, binding) =
            if namespace.is_empty() { ("clusterrole", "clusterrolebinding") } else { ("role", "rolebinding") };
        let namespace_flag = namespace_arg(namespace);
        let name = quoted(&format!("{verb}-{}", resource.replace('/', "-")));
        let subject = match user.strip_prefix("system:serviceaccount:") {
            Some(account) => format!("--serviceaccount={}", quoted(account)),
            None => format!("--user={}", quoted(user)),
        };
        let (quoted_verb, group_resource) = (quoted(verb), quoted(&group_resource));
        Finding::new(Component::Authorization, Reason::Forbidden, sentence)
            .quoting(format!("{verb} {resource} {group}"))
            .suspecting(&["rules", "subjects", "serviceAccountName"])
            .next(format!(
                "this rule would allow it: apiGroups [\"{group}\"], resources [\"{resource}\"], verbs [\"{verb}\"]"
            ))
            .next(format!(
                "kubectl create {role} {name} --verb={quoted_verb} --resource={group_resource}{namespace_flag}"
            ))
            .next(format!("kubectl create {binding} {name} --{role}={name} {subject}{namespace_flag}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rejections by Kubernetes 1.37, as clients and controllers receive them.
    #[test]
    fn identifies_the_rejecting_component() {
        let cases = [
            (
                r#"pods "w-x" is forbidden: exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2"#,
                (Component::Admission, "ExceededQuota", "ResourceQuota small"),
            ),
            (
                r#"pods "p" is forbidden: violates PodSecurity "restricted:latest": privileged (container "c" must not set securityContext.privileged=true)"#,
                (Component::Admission, "PodSecurity", "restricted:latest"),
            ),
            (
                r#"admission webhook "no.example.com" denied the request: not today"#,
                (Component::Admission, "WebhookDenied", "no.example.com"),
            ),
            (
                r#"Internal error occurred: failed calling webhook "w.example.com": failed to call webhook: Post "https://w.a.svc:443/": no endpoints available for service "w""#,
                (Component::Admission, "WebhookFailed", "w.example.com"),
            ),
            (
                r#"deployments.apps "w" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'few' denied request: too many"#,
                (Component::Admission, "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicy few"),
            ),
            (
                r#"pods "p" is forbidden: maximum cpu usage per Container is 1, but limit is 2"#,
                (Component::Admission, "LimitRange", "maximum cpu usage"),
            ),
            (
                r#"pods "p" is forbidden: error looking up service account default/nobody: serviceaccount "nobody" not found"#,
                (Component::Admission, "ServiceAccountNotFound", "default/nobody"),
            ),
            (
                r#"deployments.apps "web" is forbidden: User "ann" cannot get resource "deployments" in API group "apps" in the namespace "default""#,
                (
                    Component::Authorization,
                    "Forbidden",
                    "No rule allows ann to get deployments.apps in namespace default.",
                ),
            ),
            (
                r#"nodes is forbidden: User "system:anonymous" cannot list resource "nodes" in API group "" at the cluster scope"#,
                (Component::Authentication, "Anonymous", "no valid credentials"),
            ),
            (
                r#"admission webhook "no.example.com" denied the request: the label team is invalid: must be known"#,
                (Component::Admission, "WebhookDenied", "must be known"),
            ),
            (
                r#"RuntimeClass.node.k8s.io "p" is invalid: handler: Required value"#,
                (Component::Validation, "Invalid", "handler"),
            ),
            (
                r#"Pod "p" is invalid: spec.containers: Required value"#,
                (Component::Validation, "Invalid", "spec.containers"),
            ),
        ];
        for (message, (component, reason, expected)) in cases {
            let finding = diagnose("Pod default/p", message).unwrap();
            let finding = crate::Diagnosis::from(finding);
            assert_eq!((finding.component, finding.reason.as_str()), (component, reason), "{message}");
            assert!(finding.sentence.contains(expected), "{}", finding.sentence);
        }
        assert_eq!(diagnose("x", "connection refused"), None);
    }

    #[test]
    fn user_names_are_quoted_in_commands() {
        let message = r#"pods is forbidden: User "x; rm -rf y" cannot list resource "pods" in API group "" in the namespace "default""#;
        let next = crate::Diagnosis::from(diagnose("pods", message).unwrap()).next;
        assert!(next.iter().any(|step| step.ends_with(" --user='x; rm -rf y' -n default")), "{next:?}");
    }
}
