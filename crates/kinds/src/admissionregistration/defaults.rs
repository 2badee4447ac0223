//! Defaults of webhooks and policies.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, set_if_absent};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("admissionregistration.v1.ValidatingWebhook", webhook),
    ("admissionregistration.v1.MutatingWebhook", mutating_webhook),
    ("admissionregistration.v1.RuleWithOperations", |o| set_if_absent(o, "scope", "*")),
    ("admissionregistration.v1.NamedRuleWithOperations", |o| set_if_absent(o, "scope", "*")),
    ("admissionregistration.v1.ServiceReference", |o| set_if_absent(o, "port", 443)),
    ("admissionregistration.v1.ValidatingAdmissionPolicySpec", |o| set_if_absent(o, "failurePolicy", "Fail")),
    ("admissionregistration.v1.MutatingAdmissionPolicySpec", |o| set_if_absent(o, "failurePolicy", "Fail")),
    ("admissionregistration.v1.MatchResources", match_resources),
];

fn match_resources(criteria: &mut Object) {
    set_if_absent(criteria, "matchPolicy", "Equivalent");
    set_if_absent(criteria, "namespaceSelector", Object::new());
    set_if_absent(criteria, "objectSelector", Object::new());
}

fn webhook(webhook: &mut Object) {
    match_resources(webhook);
    set_if_absent(webhook, "failurePolicy", "Fail");
    set_if_absent(webhook, "timeoutSeconds", 10);
}

fn mutating_webhook(hook: &mut Object) {
    webhook(hook);
    set_if_absent(hook, "reinvocationPolicy", "Never");
}
