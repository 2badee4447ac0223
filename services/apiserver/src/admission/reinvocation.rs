//! The second round of the mutating plugins.
//!
//! A change by a webhook or a policy may affect plugins that ran before it, so the built-in ones all run again. A webhook
//! or policy runs again only if it has `reinvocationPolicy: IfNeeded` and the object changed after it ran.

use std::collections::BTreeSet;

use serde_json::Value;

/// The reinvocation state of one write.
#[derive(Debug, Default)]
pub(crate) struct Reinvocation {
    /// Whether this is the second round.
    pub(crate) is_second: bool,
    /// Whether a second round is needed.
    pub(crate) wanted: bool,
    /// Which webhooks were called.
    pub(crate) webhooks: Called,
    /// Which policies were evaluated.
    pub(crate) policies: Called,
}

/// Tracks which webhooks, or which policies, were called.
#[derive(Debug, Default)]
pub(crate) struct Called {
    /// The object after their first round.
    left: Option<Value>,
    /// Those to reinvoke if the object changes from now on.
    waiting: BTreeSet<String>,
    /// Those to call in the second round.
    due: BTreeSet<String>,
}

// === impl Called ===

impl Called {
    /// Begins the second round. Other plugins may have changed the object in between.
    pub(crate) fn resume(&mut self, object: &Value) {
        if self.left.take().is_none_or(|left| left != *object) {
            self.changed();
        }
    }

    /// Ends the first round. The object is saved for comparison only if something wants reinvocation.
    pub(crate) fn pause(&mut self, object: &Value) {
        self.left = (!self.waiting.is_empty()).then(|| object.clone());
    }

    /// Marks those called so far for reinvocation, because the object changed.
    pub(crate) fn changed(&mut self) {
        self.due.append(&mut self.waiting);
    }

    /// Records a webhook or policy that was called and wants reinvocation after later changes.
    pub(crate) fn await_changes(&mut self, id: &str) {
        self.waiting.insert(id.to_owned());
    }

    /// Whether `id` is called in the second round.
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
    fn reinvokes_only_those_called_before_a_change() {
        let mut called = Called::default();
        called.await_changes("first");
        called.changed();
        called.await_changes("second");
        called.pause(&json!({"a": 1}));
        called.resume(&json!({"a": 1}));
        assert!(called.is_due("first") && !called.is_due("second") && !called.is_due("third"));
        called.pause(&json!({"a": 1}));
        // A built-in plugin changed the object in between.
        called.resume(&json!({"a": 2}));
        assert!(called.is_due("second"));
    }
}
