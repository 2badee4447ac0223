//! Diagnoses an unavailable recorder. Only `history` and `audit` depend on it.

use crate::model::{Component, Finding, Object, Reason};

const GROUP: &str = "history.trireme.dev";

/// The fault of the recorder's APIService, if it has one.
pub(crate) fn diagnose(api_service: &Object) -> Option<Finding> {
    let available = api_service.condition("Available").filter(|_| api_service.text("/spec/group") == GROUP)?;
    if available.status == "True" {
        return None;
    }
    let sentence = "The recorder is unavailable, so history and audit records cannot be read. It catches up on changes when it \
                    returns, unless the store has compacted them.";
    let finding =
        Finding::new(Component::Recorder, Reason::RecorderUnavailable, sentence).condition(api_service, &available);
    Some(finding.next("start the recorder (trireme up, or docker compose up -d), and check its log and its database"))
}
