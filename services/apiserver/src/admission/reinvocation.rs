//! The second round of the mutating plugins.
//!
//! A change by a webhook or a policy may affect plugins that ran before it, so the built-in ones all run again. A
//! webhook or policy runs again only if it has `reinvocationPolicy: IfNeeded` and the object changed after it ran.

use std::collections::BTreeSet;

use serde_json::Value;

/// The reinvocation state of one write.
#[derive(Debug, Default)]
pub(crate) struct Reinvocation {
    /// Whether this is the second round.
    pub(crate) is_reinvoke: bool,
    /// Whether a second round is needed.
    pub(crate) should_reinvoke: bool,
    /// Which webhooks were called.
    pub(crate) webhooks: ReinvokeState,
    /// Which policies were evaluated.
    pub(crate) policies: ReinvokeState,
}

/// Tracks which webhooks, or which policies, were called.
#[derive(Debug, Default)]
pub(crate) struct ReinvokeState {
    /// The object at the end of the first round.
    last_output: Option<Value>,
    /// The IDs to reinvoke if the object changes from now on.
    reinvocable: BTreeSet<String>,
    /// The IDs to call in the second round.
    to_reinvoke: BTreeSet<String>,
}

// === impl ReinvokeState ===

impl ReinvokeState {
    /// Begins the second round. Other plugins may have changed the object in between.
    pub(crate) fn start_second_round(&mut self, object: &Value) {
        if self.last_output.take().is_none_or(|last_output| last_output != *object) {
            self.mark_changed();
        }
    }

    /// Ends the first round. The object is saved for comparison only if a webhook or policy may be reinvoked.
    pub(crate) fn end_first_round(&mut self, object: &Value) {
        self.last_output = (!self.reinvocable.is_empty()).then(|| object.clone());
    }

    /// Marks the webhooks or policies called so far for reinvocation, because the object changed.
    pub(crate) fn mark_changed(&mut self) {
        self.to_reinvoke.append(&mut self.reinvocable);
    }

    /// Records a webhook or policy that was called and wants reinvocation after later changes.
    pub(crate) fn add_reinvocable(&mut self, id: &str) {
        self.reinvocable.insert(id.to_owned());
    }

    /// Whether `id` is called in the second round.
    #[must_use]
    pub(crate) fn should_reinvoke(&self, id: &str) -> bool {
        self.to_reinvoke.contains(id)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reinvokes_only_webhooks_called_before_a_change() {
        let mut state = ReinvokeState::default();
        state.add_reinvocable("first");
        state.mark_changed();
        state.add_reinvocable("second");
        state.end_first_round(&json!({"a": 1}));
        state.start_second_round(&json!({"a": 1}));
        assert!(state.should_reinvoke("first") && !state.should_reinvoke("second") && !state.should_reinvoke("third"));
        state.end_first_round(&json!({"a": 1}));
        // A built-in plugin changed the object in between.
        state.start_second_round(&json!({"a": 2}));
        assert!(state.should_reinvoke("second"));
    }
}
