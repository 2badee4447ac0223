//! Leads from a failed admission webhook to its configuration and its Service.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::{labels::Selector, tree::items};

use crate::model::history::{Action, History};
use crate::model::references::{self, Reference};
use crate::model::text::{between, quoted};
use crate::model::{Component, Facts, Finding, Need, Object, Place, Reason, Subject};

const MUTATING: &str = "MutatingWebhookConfiguration";

/// Adds the configuration to the finding of a webhook that failed or denied a request.
pub(crate) fn explain(facts: &Facts, finding: Finding) -> Finding {
    let is_webhook = matches!(finding.reason, Reason::WebhookDenied | Reason::WebhookFailed);
    let name = finding.quotes.iter().find_map(|message| between(message, "webhook \"", "\""));
    let Some(name) = name.filter(|_| is_webhook).map(str::to_owned) else { return finding };
    let kinds = [MUTATING, "ValidatingWebhookConfiguration"];
    let mut configurations = kinds.into_iter().filter(|kind| facts.has_all(kind, "")).flat_map(|kind| facts.all(kind));
    let found =
        configurations.find_map(|c| Some((c, c.list("/webhooks").iter().find(|webhook| webhook["name"] == *name)?)));
    let Some((configuration, webhook)) = found else { return finding };
    let finding = finding.field(configuration, "webhooks", name);
    let object = format!("{} {}", configuration.kind().to_lowercase(), quoted(configuration.name()));
    let Some(service) = references::webhook_service(webhook).filter(|_| finding.reason == Reason::WebhookFailed) else {
        return finding.next(format!("kubectl describe {object}"));
    };
    match service.diagnose_missing(facts, configuration) {
        Some(missing) => finding.because_of(&missing).next(format!(
            "install the webhook's server again, or if it was removed on purpose: kubectl delete {object}"
        )),
        None => finding.next(why_command(&service)),
    }
}

/// A span of the API server's call of a webhook.
#[derive(Deserialize)]
struct CallSpan {
    /// In microseconds.
    start: i64,
    duration: i64,
    error: Option<String>,
    #[serde(default)]
    attributes: BTreeMap<String, String>,
}

/// A mutating webhook that may fail open did not change the Pod, because it could not be called.
pub(crate) fn diagnose_skipped(facts: &Facts, pod: &Object) -> Option<Finding> {
    facts.has_all(MUTATING, "").then_some(())?;
    let webhooks = facts.all(MUTATING).flat_map(|it| it.list("/webhooks").iter().map(move |webhook| (it, webhook)));
    let mut optional = webhooks.filter(|(_, it)| it["failurePolicy"] == "Ignore" && matches_creation(facts, it, pod));
    let (configuration, webhook, error) = optional.find_map(|(configuration, webhook)| {
        Some((configuration, webhook, failed_call(facts, pod, webhook["name"].as_str()?)?))
    })?;
    let name = webhook["name"].as_str()?;
    let sentence = format!(
        "{pod} was admitted without the changes of the webhook {name}, which failed and has the failurePolicy Ignore: {error}"
    );
    let finding =
        Finding::new(Component::Admission, Reason::WebhookFailedOpen, sentence).since(pod.creation_timestamp());
    let mut finding = finding.field(configuration, "webhooks", name).cite(None, Place::Span("admit.webhook"), error);
    if let Some(service) = references::webhook_service(webhook) {
        finding = finding.next(why_command(&service));
    }
    Some(
        finding.next("when the webhook works, recreate the Pod; with the failurePolicy Fail, no Pod starts without it"),
    )
}

fn matches_creation(facts: &Facts, webhook: &Value, pod: &Object) -> bool {
    let has = |rule: &Value, key: &str, value: &str| items(&rule[key]).any(|entry| entry == value || entry == "*");
    let selects = |key: &str, object: Option<&Object>| match (Selector::from_label_selector(&webhook[key]), object) {
        (Ok(selector), Some(object)) if webhook[key].is_object() => selector.matches(&object.labels()),
        _ => true,
    };
    items(&webhook["rules"]).any(|rule| has(rule, "operations", "CREATE") && has(rule, "resources", "pods"))
        && selects("objectSelector", Some(pod))
        && selects("namespaceSelector", facts.look_up("Namespace", "", pod.namespace()).found())
}

/// The error of the call that ended just before the Pod was stored.
fn failed_call(facts: &Facts, pod: &Object, webhook: &str) -> Option<String> {
    let history = History::of(facts, pod.subject())?;
    let creation =
        history.changes.iter().rfind(|write| write.action == Action::Created && !write.trace_id.is_empty())?;
    let calls = facts.typed_evidence::<Vec<CallSpan>>(Need::WebhookCalls { trace: creation.trace_id.clone() })?;
    let distance = |call: &CallSpan| (call.start + call.duration - creation.time.as_microsecond()).abs();
    let is_named = |call: &CallSpan| call.attributes.get("webhook").is_some_and(|name| name == webhook);
    calls.into_iter().filter(is_named).min_by_key(distance)?.error
}

fn why_command(service: &Reference) -> String {
    format!("trireme why {}", Subject::new("Service", &service.namespace, &service.name).arguments())
}
