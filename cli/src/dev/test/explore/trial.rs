//! A fault to try. Its text is its seed, and says all that is needed to repeat it. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use clap::ValueEnum as _;
use serde_json::{Value, json};
use trireme_testing::fault::Request;

/// The kinds of fault, in the order in which they are tried on one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Class {
    /// The operator is killed after a write.
    Crash,
    /// A write is rejected.
    Fail,
    /// A write succeeds, but the operator gets a timeout.
    CommitThenFail,
    /// Another client modifies an object just before the operator does.
    Conflict,
    /// After the test, the operator restarts onto a cache from the time of one of the test's writes.
    StaleView,
    /// The operator does not see one of the test's writes before the next one to that object.
    MissedState,
    /// Another holder has the operator's Lease when the test starts.
    TakeLease,
    /// The operator's cache of a resource lags.
    HoldEvents,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Trial {
    Crash(Write),
    Fail(Write),
    CommitThenFail(Write),
    Conflict(Write),
    /// The view is from just before the write, or just after it.
    StaleView {
        write: Write,
        is_after: bool,
    },
    MissedState(Write),
    TakeLease {
        namespace: String,
        name: String,
    },
    HoldEvents(String),
}

/// One of a client's writes. Its number counts those with the same verb and resource, whose order is the most stable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    verb: String,
    resource: String,
    pub(super) number: u64,
}

/// Whether a request is a write that changes the outcome.
pub(super) fn is_work(request: &Request) -> bool {
    let group = request.resource.split_once('.').map_or("", |(_, group)| group);
    request.is_write()
        && !request.is_for_lease()
        && !request.leader_election
        && !matches!(request.resource.as_str(), "events" | "events.events.k8s.io")
        && !matches!(group, "authentication.k8s.io" | "authorization.k8s.io")
}

/// A resource without its subresource.
pub(super) fn main_resource(resource: &str) -> &str {
    resource.split('/').next().unwrap_or_default()
}

/// The writes among a client's requests.
pub(super) fn writes(requests: &[Request]) -> Vec<(Write, &Request)> {
    let mut counts = BTreeMap::<_, u64>::new();
    let mut writes = Vec::new();
    for request in requests.iter().filter(|request| is_work(request)) {
        let number = *counts.entry((&request.verb, &request.resource)).and_modify(|count| *count += 1).or_insert(1);
        writes.push((Write { verb: request.verb.clone(), resource: request.resource.clone(), number }, request));
    }
    writes
}

/// The writes without those that an operator repeats after its last change, when it resyncs or retries in the same state.
pub(super) fn distinct_writes(requests: &[Request]) -> Vec<(Write, &Request)> {
    let mut writes = writes(requests);
    let changed = writes.iter().rposition(|(_, request)| request.revision.is_some()).map_or(0, |at| at + 1);
    let mut idle = writes.split_off(changed);
    let mut seen = BTreeSet::new();
    idle.retain(|&(_, it)| seen.insert((&it.verb, &it.resource, &it.namespace, &it.name, it.code)));
    writes.extend(idle);
    writes
}

impl Class {
    pub(super) fn restarts_operator(self) -> bool {
        matches!(self, Self::Crash | Self::StaleView)
    }
}

impl Write {
    /// The spec of a Fault that affects only this write.
    pub(super) fn fault(&self, action: &str) -> Value {
        json!({"action": action, "verbs": [self.verb], "resources": [self.resource], "skip": self.number - 1, "times": 1})
    }

    pub(super) fn main_resource(&self) -> &str {
        main_resource(&self.resource)
    }

    pub(super) fn find<'a>(&self, requests: &'a [Request]) -> Option<&'a Request> {
        writes(requests).into_iter().find(|(write, _)| write == self).map(|(_, request)| request)
    }

    /// Whether a later request has changed the same object.
    pub(super) fn is_superseded(&self, requests: &[Request]) -> bool {
        let Some(own) = self.find(requests) else { return false };
        let is_same = |other: &Request| {
            main_resource(&other.resource) == self.main_resource()
                && other.namespace == own.namespace
                && other.name == own.name
        };
        requests.iter().any(|other| is_same(other) && other.revision > own.revision)
    }
}

impl Trial {
    pub(super) fn class(&self) -> Class {
        match self {
            Self::Crash(_) => Class::Crash,
            Self::Fail(_) => Class::Fail,
            Self::CommitThenFail(_) => Class::CommitThenFail,
            Self::Conflict(_) => Class::Conflict,
            Self::StaleView { .. } => Class::StaleView,
            Self::MissedState(_) => Class::MissedState,
            Self::TakeLease { .. } => Class::TakeLease,
            Self::HoldEvents(_) => Class::HoldEvents,
        }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.verb, self.resource, self.number)
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.class().to_possible_value().ok_or(fmt::Error)?.get_name())?;
        match self {
            Self::Crash(write)
            | Self::Fail(write)
            | Self::CommitThenFail(write)
            | Self::Conflict(write)
            | Self::MissedState(write) => write!(f, "{write}"),
            Self::StaleView { write, is_after } => write!(f, "{}:{write}", if *is_after { "after" } else { "before" }),
            Self::TakeLease { namespace, name } => write!(f, "{namespace}:{name}"),
            Self::HoldEvents(resource) => write!(f, "{resource}"),
        }
    }
}

impl FromStr for Trial {
    type Err = &'static str;

    fn from_str(seed: &str) -> Result<Self, Self::Err> {
        let invalid = "expected a seed that this command has printed, such as fail:create:configmaps:1";
        let write = |parts: &[&str]| {
            let [verb, resource, number] = *parts else { return Err(invalid) };
            let number = number.parse().ok().filter(|number| *number > 0).ok_or(invalid)?;
            Ok(Write { verb: verb.to_owned(), resource: resource.to_owned(), number })
        };
        let (class, rest) = seed.split_once(':').ok_or(invalid)?;
        match (Class::from_str(class, false).map_err(|_| invalid)?, &Vec::from_iter(rest.split(':'))[..]) {
            (Class::Crash, parts) => write(parts).map(Self::Crash),
            (Class::Fail, parts) => write(parts).map(Self::Fail),
            (Class::CommitThenFail, parts) => write(parts).map(Self::CommitThenFail),
            (Class::Conflict, parts) => write(parts).map(Self::Conflict),
            (Class::MissedState, parts) => write(parts).map(Self::MissedState),
            (Class::StaleView, [side @ ("before" | "after"), parts @ ..]) => {
                Ok(Self::StaleView { write: write(parts)?, is_after: *side == "after" })
            }
            (Class::HoldEvents, [resource]) => Ok(Self::HoldEvents((*resource).to_owned())),
            (Class::TakeLease, [namespace, name]) => {
                Ok(Self::TakeLease { namespace: (*namespace).to_owned(), name: (*name).to_owned() })
            }
            _ => Err(invalid),
        }
    }
}
