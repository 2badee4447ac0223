//! The Fault kind, and which requests it applies to.
#![allow(missing_docs, reason = "definitions.yaml describes the fields")]

use serde::{Deserialize, Serialize};

/// Marks the ConfigMap or the Endpoints that older operators elect their leader with.
pub const LEADER_ANNOTATION: &str = "control-plane.alpha.kubernetes.io/leader";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Fail,
    Delay,
    CommitThenFail,
    HoldEvents,
    ExpireWatch,
    TakeLease,
    Record,
    Hold,
    CommitThenHold,
    Conflict,
    StaleList,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    pub action: Action,
    pub user: String,
    #[serde(default)]
    pub user_agent: String,
    #[serde(default)]
    pub verbs: Vec<String>,
    #[serde(default)]
    pub resources: Vec<String>,
    pub namespace: Option<String>,
    pub name: Option<String>,
    pub code: Option<u16>,
    pub delay: Option<String>,
    #[serde(default)]
    pub skip: u64,
    pub times: Option<u64>,
    pub revision: Option<u64>,
    #[serde(default)]
    pub skip_leader_election: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub matched: u64,
    pub injected: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<Request>,
}

/// A request, as Faults match and record it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    #[serde(skip)]
    pub user: String,
    #[serde(skip)]
    pub user_agent: String,
    pub verb: String,
    /// As `RESOURCE[.GROUP][/SUBRESOURCE]`.
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub code: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fault: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub can_conflict: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leader_election: bool,
    /// Whether it is a list that any API server's cache may serve, however old that is.
    #[serde(skip)]
    pub accepts_stale_list: bool,
}

impl Request {
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self.verb.as_str(), "get" | "list" | "watch")
    }

    #[must_use]
    pub fn is_for_lease(&self) -> bool {
        self.resource == "leases.coordination.k8s.io"
    }
}

impl Spec {
    #[must_use]
    pub fn matches(&self, request: &Request) -> bool {
        let is_watch = request.verb == "watch";
        let suits_action = match self.action {
            Action::HoldEvents | Action::ExpireWatch => is_watch,
            Action::TakeLease => request.is_write() && request.is_for_lease(),
            Action::CommitThenFail | Action::CommitThenHold => request.is_write(),
            Action::Conflict => matches!(request.verb.as_str(), "update" | "patch"),
            Action::StaleList => request.accepts_stale_list,
            Action::Fail | Action::Delay | Action::Hold | Action::Record => true,
        };
        let spans_namespaces = (is_watch || self.action == Action::StaleList) && request.namespace.is_empty();
        suits_action
            && self.is_sender_of(request)
            && !(self.skip_leader_election && request.leader_election)
            && (self.verbs.is_empty() || self.verbs.contains(&request.verb))
            && (self.resources.is_empty() || self.resources.iter().any(|it| covers(it, &request.resource)))
            && self.namespace.as_ref().is_none_or(|namespace| *namespace == request.namespace || spans_namespaces)
            && self.name.as_ref().is_none_or(|name| *name == request.name)
    }

    #[must_use]
    pub fn is_sender_of(&self, request: &Request) -> bool {
        self.user == request.user && request.user_agent.starts_with(&self.user_agent)
    }

    /// Whether the matching request with this number, counted from 1, is affected.
    #[must_use]
    pub fn affects(&self, number: u64) -> bool {
        number > self.skip && !self.is_used_up(number - 1)
    }

    /// Whether no request is affected after this many matching ones.
    #[must_use]
    pub fn is_used_up(&self, matched: u64) -> bool {
        self.times.is_some_and(|times| matched >= self.skip.saturating_add(times))
    }
}

/// Whether an entry of `resources` selects a resource. An entry without a group selects every group.
#[must_use]
pub fn covers(entry: &str, resource: &str) -> bool {
    let (wanted, wanted_subresource) = entry.split_once('/').unwrap_or((entry, ""));
    let (name, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    (wanted == "*" || wanted == name || name.split('.').next() == Some(wanted))
        && (entry == "*" || wanted_subresource == "*" || wanted_subresource == subresource)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_subresource_is_selected_only_by_name_or_wildcard() {
        let selected = |entry| ["deployments.apps", "deployments.apps/status", "pods"].map(|it| covers(entry, it));
        assert_eq!(selected("deployments"), [true, false, false]);
        assert_eq!(selected("deployments.apps/status"), [false, true, false]);
        assert_eq!(selected("deployments/*"), [true, true, false]);
        assert_eq!(selected("*/status"), [false, true, false]);
        assert_eq!(selected("deployments.other"), [false; 3]);
        assert_eq!(selected("*"), [true; 3]);
    }

    #[test]
    fn only_the_chosen_requests_of_one_user_are_affected() {
        let spec: Spec = from_value(json!({"action": "CommitThenFail", "user": "a", "skip": 1, "times": 2})).unwrap();
        assert_eq!([1, 2, 3, 4].map(|number| spec.affects(number)), [false, true, true, false]);
        let matches = |user: &str, verb: &str| {
            spec.matches(&Request { user: user.into(), verb: verb.into(), ..Request::default() })
        };
        assert_eq!([matches("a", "create"), matches("b", "create"), matches("a", "get")], [true, false, false]);
    }
}
