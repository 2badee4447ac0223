//! Builds the spec of a Fault. No I/O.

use std::time::Duration;

use serde::Serialize;
use trireme_testing::fault::Action;

use super::trial::Write;

/// The verbs of the requests that change objects.
pub(super) const WRITE_VERBS: [&str; 5] = ["create", "update", "patch", "delete", "deletecollection"];

/// The writable counterpart of [`trireme_testing::fault::Spec`].
///
/// Unset fields are left out, because the API server rejects a field that does not apply to the action.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Fault<'a> {
    action: Action,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    verbs: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resources: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skip: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    times: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    skip_leader_election: bool,
}

impl<'a> Fault<'a> {
    /// A fault for every request that the action applies to.
    pub(super) fn new(action: Action) -> Self {
        Self {
            action,
            user: None,
            verbs: Vec::new(),
            resources: Vec::new(),
            namespace: None,
            name: None,
            delay: None,
            skip: None,
            times: None,
            revision: None,
            skip_leader_election: false,
        }
    }

    /// A fault that affects only this write. Writes are numbered without those of leader election, so it skips them too.
    pub(super) fn on_write(action: Action, write: &'a Write) -> Self {
        let fault = Self::new(action).verbs(&[write.verb.as_str()]).resource(&write.resource).skip_leader_election();
        Self { skip: Some(write.number - 1), times: Some(1), ..fault }
    }

    /// Gives a Lease to another holder.
    pub(super) fn take_lease(namespace: &'a str, name: &'a str) -> Self {
        Self { namespace: Some(namespace), name: Some(name), ..Self::new(Action::TakeLease) }
    }

    /// Serves lists of a resource as it was at a revision, to a client that accepts stale ones.
    pub(super) fn stale_list(resource: &'a str, revision: u64) -> Self {
        Self { revision: Some(revision), ..Self::new(Action::StaleList).resource(resource) }
    }

    pub(super) fn user(self, user: &'a str) -> Self {
        Self { user: Some(user), ..self }
    }

    /// Adds to the verbs that match.
    pub(super) fn verbs(mut self, verbs: &[&'a str]) -> Self {
        self.verbs.extend(verbs);
        self
    }

    /// Adds to the resources that match.
    pub(super) fn resource(mut self, resource: &'a str) -> Self {
        self.resources.push(resource);
        self
    }

    /// Sets the delay in whole milliseconds. The API server requires a positive one.
    pub(super) fn delay(self, delay: Duration) -> Self {
        Self { delay: Some(format!("{}ms", delay.as_millis().max(1))), ..self }
    }

    pub(super) fn skip_leader_election(self) -> Self {
        Self { skip_leader_election: true, ..self }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_testing::fault::Spec;

    use super::*;

    #[test]
    fn a_fault_on_a_write_affects_only_that_one() {
        let write = Write { verb: "patch".to_owned(), resource: "pods/status".to_owned(), number: 2 };
        let spec: Spec = serde_json::from_value(json!(Fault::on_write(Action::Fail, &write).user("ann"))).unwrap();

        assert_eq!([1, 2, 3].map(|number| spec.affects(number)), [false, true, false]);
        assert_eq!((spec.verbs.concat(), spec.resources.concat()), (write.verb, write.resource));
        assert!(spec.skip_leader_election);
    }

    #[test]
    fn unset_fields_are_left_out() {
        let expected = json!({"action": "TakeLease", "namespace": "n", "name": "lock"});
        assert_eq!(json!(Fault::take_lease("n", "lock")), expected);
    }
}
