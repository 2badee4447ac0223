//! The recorder is unavailable. Nothing but `history` and `audit` depends on it.

use crate::answer::{Answer, Component, Source};
use crate::facts::Outcome;
use crate::object::Object;

const GROUP: &str = "history.trireme.dev";

/// The fault of the recorder's APIService, if it has one.
pub(crate) fn answer(api_service: &Object) -> Option<Answer> {
    let available = api_service.condition("Available").filter(|_| api_service.text("/spec/group") == GROUP)?;
    if available.status == "True" {
        return None;
    }
    let sentence = "The recorder is unavailable, so history and audit records cannot be read. It catches up on changes when it \
                    returns, unless the store has compacted them.";
    let answer = Answer::new(Component::Recorder, "RecorderUnavailable", sentence).condition(api_service, &available);
    Some(answer.next("start the recorder (trireme up, or docker compose up -d), and check its log and its database"))
}

/// Notes that no change could be cited because a request to the recorder failed.
#[must_use]
pub fn note_missing_history(answer: Answer, failure: &Outcome) -> Answer {
    let text = format!("recent changes were not checked, because the recorder is unavailable: {failure}");
    answer.evidence(Source::Audit, format!("GET /apis/{GROUP}/v1"), text)
}

/// Warns that the change which caused a fault may be one that the recorder has missed or cannot attribute.
#[must_use]
pub fn note_incomplete_history(answer: Answer) -> Answer {
    let text = "the recorded history is incomplete for this period, so another change may be the cause";
    answer.evidence(Source::Audit, format!("GET /apis/{GROUP}/v1"), text)
}
