//! Leads from an admission webhook's name to its configuration and its Service.

use crate::diagnosis::Diagnosis;
use crate::facts::Facts;
use crate::references;
use crate::text::{between, namespace_arg, quoted};

/// Adds the configuration to the diagnosis of a webhook that failed or denied a request.
pub(crate) fn explain(facts: &Facts, diagnosis: Diagnosis) -> Diagnosis {
    let name = between(&diagnosis.sentence, "webhook \"", "\"").filter(|_| diagnosis.reason.starts_with("Webhook"));
    let Some(name) = name.map(str::to_owned) else { return diagnosis };
    let kinds = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];
    let mut configurations = kinds.into_iter().filter(|kind| facts.has_all(kind, "")).flat_map(|kind| facts.all(kind));
    let found =
        configurations.find_map(|c| Some((c, c.list("/webhooks").iter().find(|webhook| webhook["name"] == *name)?)));
    let Some((configuration, webhook)) = found else { return diagnosis };
    let diagnosis = diagnosis.field(configuration, "webhooks", name);
    let object = format!("{} {}", configuration.kind().to_lowercase(), quoted(configuration.name()));
    let Some(service) = references::webhook_service(webhook).filter(|_| diagnosis.reason == "WebhookFailed") else {
        return diagnosis.next(format!("kubectl describe {object}"));
    };
    match service.diagnose_missing(facts, configuration) {
        Some(missing) => diagnosis.because(&missing.sentence).next(format!(
            "install the webhook's server again, or if it was removed on purpose: kubectl delete {object}"
        )),
        None => diagnosis.next(format!(
            "trireme why {}{}",
            quoted(&format!("service/{}", service.name)),
            namespace_arg(&service.namespace)
        )),
    }
}
