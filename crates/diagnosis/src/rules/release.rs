//! Relates a fault to the Helm release that installed the object.

use jiff::Timestamp;
use serde::Deserialize;

use crate::model::text::{namespace_arg, quoted};
use crate::model::{Component, Facts, Finding, Need, Object, Reason};

const NAME_ANNOTATION: &str = "meta.helm.sh/release-name";
const NAMESPACE_ANNOTATION: &str = "meta.helm.sh/release-namespace";

/// What the Secret that stores one revision says about it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Revision {
    pub(crate) version: String,
    pub(crate) status: String,
    pub(crate) creation_timestamp: Option<Timestamp>,
}

/// The name of the release that an object belongs to.
pub(crate) fn name(object: &Object) -> Option<&str> {
    Some(object.annotation(NAME_ANNOTATION)).filter(|name| !name.is_empty())
}

pub(crate) fn namespace(object: &Object) -> &str {
    Some(object.annotation(NAMESPACE_ANNOTATION)).filter(|it| !it.is_empty()).unwrap_or(object.namespace())
}

/// Those of the object's release, oldest first.
pub(crate) fn revisions(facts: &Facts, object: &Object) -> Vec<Revision> {
    let need =
        name(object).map(|name| Need::HelmRelease { namespace: namespace(object).to_owned(), name: name.to_owned() });
    let mut revisions: Vec<Revision> = need.and_then(|need| facts.typed_evidence(need)).unwrap_or_default();
    revisions.sort_by_key(|revision| revision.version.parse::<u64>().unwrap_or_default());
    revisions
}

/// Adds the state of the object's release, unless its last operation has succeeded.
pub(crate) fn explain(facts: &Facts, object: &Object, mut fault: Finding) -> Finding {
    let latest = revisions(facts, object).pop().filter(|it| it.status.starts_with("pending") || it.status == "failed");
    let Some((name, Revision { version, status, .. })) = name(object).zip(latest) else { return fault };
    let release = format!("{}{}", quoted(name), namespace_arg(namespace(object)));
    let lacks_object = fault.component == Component::Volume && fault.mentions(&["not found"])
        || matches!(fault.reason, Reason::ServiceAccountNotFound | Reason::PodInitializing);
    fault = fault.because(&format!("Revision {version} of the Helm release {name} is {status}."));
    if lacks_object {
        let step =
            format!("if a hook creates what the Pod waits for, make it a pre-install hook: helm get hooks {release}");
        fault = fault
            .because("With --wait, Helm runs a post-install or post-upgrade hook only when the Pods are ready.")
            .first(step);
    }
    fault.next(format!("helm status {release}"))
}
