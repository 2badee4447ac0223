//! Identifies the component that rejected a request from the error message, whether the caller or a controller received it.

use crate::answer::{Answer, Component};
use crate::text::{between, flag, quoted};

/// Admission messages and their reasons. The first match counts.
const ADMISSION: [(&str, &str); 16] = [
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

/// The diagnosis if the message is a rejection. `what` names the object of the request.
pub(crate) fn answer(what: &str, message: &str) -> Option<Answer> {
    if let Some(denied) = Denied::read(message) {
        return Some(denied.answer());
    }
    if message.contains("attempting to grant RBAC permissions not currently held") {
        let sentence = format!("{what} would grant more than its author may do: {message}");
        return Some(Answer::new(Component::Authorization, "Escalation", sentence));
    }
    // The rest is free text from the webhook or policy.
    let own = message.split("denied ").next().unwrap_or_default();
    if own.contains(" is invalid: ") || own.contains("strict decoding error") {
        return Some(Answer::new(Component::Validation, "Invalid", format!("{what} is not valid: {message}")));
    }
    let (_, reason) = ADMISSION.iter().find(|(mark, _)| message.contains(mark))?;
    let rejecter = rejecting_rule(reason, message)
        .map(|rejecter| format!("{rejecter} refused {what}"))
        .unwrap_or(format!("{what} was refused"));
    Some(Answer::new(Component::Admission, *reason, format!("{rejecter}: {}", strip_prefix(message))))
}

/// Which quota, webhook or policy it was.
fn rejecting_rule(reason: &str, message: &str) -> Option<String> {
    let named = |before, after, kind: &str| Some(format!("{kind} {}", between(message, before, after)?));
    match reason {
        "ExceededQuota" => named("exceeded quota: ", ",", "ResourceQuota"),
        "FailedQuota" => named("failed quota: ", ":", "ResourceQuota"),
        "PodSecurity" => named("violates PodSecurity \"", "\"", "The Pod security standard"),
        "WebhookDenied" | "WebhookFailed" => named("webhook \"", "\"", "The admission webhook"),
        "ValidatingAdmissionPolicy" => named("ValidatingAdmissionPolicy '", "'", "ValidatingAdmissionPolicy"),
        _ => None,
    }
}

/// The message without the prefix that all rejections have.
fn strip_prefix(message: &str) -> &str {
    message.split_once(" is forbidden: ").map_or(message, |(_, why)| why)
}

/// An authorizer's message: `User "ann" cannot get resource "pods" in API group "" in the namespace "default"`.
struct Denied<'a> {
    user: &'a str,
    verb: &'a str,
    resource: &'a str,
    group: &'a str,
    namespace: &'a str,
}

impl<'a> Denied<'a> {
    fn read(message: &'a str) -> Option<Self> {
        let (_, rest) = message.split_once("User \"")?;
        let (user, rest) = rest.split_once("\" cannot ")?;
        let (verb, rest) = rest.split_once(' ')?;
        let resource = between(rest, "resource \"", "\"").or_else(|| between(rest, "path \"", "\""))?;
        let group = between(rest, "API group \"", "\"").unwrap_or_default();
        Some(Self { user, verb, resource, group, namespace: between(rest, "namespace \"", "\"").unwrap_or_default() })
    }

    fn answer(&self) -> Answer {
        let Self { user, verb, resource, group, namespace } = self;
        if *user == "system:anonymous" {
            let sentence = "The request has no valid credentials, and anonymous access is denied.";
            return Answer::new(Component::Authentication, "Anonymous", sentence)
                .next("kubectl config view --minify: does its user have a token or a client certificate?");
        }
        let scope = if namespace.is_empty() { String::new() } else { format!(" in namespace {namespace}") };
        let full = if group.is_empty() { (*resource).to_owned() } else { format!("{resource}.{group}") };
        let sentence = format!("No rule allows {user} to {verb} {full}{scope}.");
        // Through a cluster-wide request only a ClusterRole helps.
        let (role, binding) =
            if namespace.is_empty() { ("clusterrole", "clusterrolebinding") } else { ("role", "rolebinding") };
        let n = flag(namespace);
        let name = quoted(&format!("{verb}-{}", resource.replace('/', "-")));
        let subject = match user.strip_prefix("system:serviceaccount:") {
            Some(account) => format!("--serviceaccount={}", quoted(account)),
            None => format!("--user={}", quoted(user)),
        };
        let (requested, full) = (quoted(verb), quoted(&full));
        Answer::new(Component::Authorization, "Forbidden", sentence)
            .next(format!(
                "this rule would allow it: apiGroups [\"{group}\"], resources [\"{resource}\"], verbs [\"{verb}\"]"
            ))
            .next(format!("kubectl create {role} {name} --verb={requested} --resource={full}{n}"))
            .next(format!("kubectl create {binding} {name} --{role}={name} {subject}{n}"))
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
            let answer = answer("Pod default/p", message).unwrap();
            assert_eq!((answer.component, answer.reason.as_str()), (component, reason), "{message}");
            assert!(answer.sentence.contains(expected), "{}", answer.sentence);
        }
        assert_eq!(answer("x", "connection refused"), None);
    }

    #[test]
    fn user_names_are_quoted_in_commands() {
        let message = r#"pods is forbidden: User "x; rm -rf y" cannot list resource "pods" in API group "" in the namespace "default""#;
        let next = answer("pods", message).unwrap().next;
        assert!(next.iter().any(|step| step.ends_with(" --user='x; rm -rf y' -n default")), "{next:?}");
    }
}
