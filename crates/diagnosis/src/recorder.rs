//! Diagnoses an unavailable recorder. Only `history` and `audit` depend on it.

use crate::diagnosis::{Component, Diagnosis, Source};
use crate::facts::Outcome;
use crate::object::Object;

const GROUP: &str = "history.trireme.dev";

/// The fault of the recorder's APIService, if it has one.
pub(crate) fn diagnose(api_service: &Object) -> Option<Diagnosis> {
    let available = api_service.condition("Available").filter(|_| api_service.text("/spec/group") == GROUP)?;
    if available.status == "True" {
        return None;
    }
    let sentence = "The recorder is unavailable, so history and audit records cannot be read. It catches up on changes when it \
                    returns, unless the store has compacted them.";
    let diagnosis =
        Diagnosis::new(Component::Recorder, "RecorderUnavailable", sentence).condition(api_service, &available);
    Some(diagnosis.next("start the recorder (trireme up, or docker compose up -d), and check its log and its database"))
}

/// Notes that no change could be cited because a request to the recorder failed.
#[must_use]
pub fn note_missing_history(diagnosis: Diagnosis, failure: &Outcome) -> Diagnosis {
    let text = format!("recent changes were not checked, because the recorder is unavailable: {failure}");
    diagnosis.evidence(Source::Audit, format!("GET /apis/{GROUP}/v1"), text)
}

/// Warns that the change which caused a fault may be one that the recorder has missed or cannot attribute.
#[must_use]
pub fn note_incomplete_history(diagnosis: Diagnosis) -> Diagnosis {
    let text = "the recorded history is incomplete for this period, so another change may be the cause";
    diagnosis.evidence(Source::Audit, format!("GET /apis/{GROUP}/v1"), text)
}
