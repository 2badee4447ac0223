//! The second round of the mutating plugins.
//!
//! A change by a webhook or a policy may affect plugins that ran before it, so the built-in ones all run again. A webhook
//! or policy runs again only if it has `reinvocationPolicy: IfNeeded` and the object changed after it ran.

use std::collections::BTreeSet;

use serde_json::Value;

/// What is known of the rounds of one write.
#[derive(Debug, Default)]
pub(crate) struct Reinvocation {
    /// Whether this is the second round.
    pub(crate) is_second: bool,
    /// Whether there has to be one.
    pub(crate) wanted: bool,
    /// Which webhooks were called.
    pub(crate) webhooks: Called,
    /// Which policies were asked.
    pub(crate) policies: Called,
}

/// Who was called, of the webhooks or of the policies.
#[derive(Debug, Default)]
pub(crate) struct Called {
    /// The object as they left it after the first round.
    left: Option<Value>,
    /// Who asks to be called again if something changes from now on.
    waiting: BTreeSet<String>,
    /// Who is called in the second round.
    due: BTreeSet<String>,
}

// === impl Called ===

impl Called {
    /// Begins the second round: other plugins may have changed the object since.
    pub(crate) fn resume(&mut self, object: &Value) {
        if self.left.take().is_none_or(|left| left != *object) {
            self.changed();
        }
    }

    /// Ends the first round. Where nobody waits for changes, there is nothing to compare with.
    pub(crate) fn pause(&mut self, object: &Value) {
        self.left = (!self.waiting.is_empty()).then(|| object.clone());
    }

    /// The object has changed: whoever was called before is due.
    pub(crate) fn changed(&mut self) {
        self.due.append(&mut self.waiting);
    }

    /// Notes one who was called and wants to hear of later changes.
    pub(crate) fn await_changes(&mut self, id: &str) {
        self.waiting.insert(id.to_owned());
    }

    /// Whether one is called in the second round.
    #[must_use]
    pub(crate) fn is_due(&self, id: &str) -> bool {
        self.due.contains(id)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_who_came_before_a_change_is_called_again() {
        let mut called = Called::default();
        called.await_changes("first");
        called.changed();
        called.await_changes("second");
        called.pause(&json!({"a": 1}));
        called.resume(&json!({"a": 1}));
        assert!(called.is_due("first") && !called.is_due("second") && !called.is_due("third"));
        called.pause(&json!({"a": 1}));
        // A plugin of the API server's own came in between.
        called.resume(&json!({"a": 2}));
        assert!(called.is_due("second"));
    }
}
