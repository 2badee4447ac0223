//! A fault to try. Its text is its seed, and says all that is needed to repeat it. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use clap::ValueEnum as _;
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
    pub(super) verb: String,
    pub(super) resource: String,
    /// Counted from 1.
    pub(super) number: u64,
}

/// Whether a request is a write that can change a run's final state. Leader election, Events and access reviews cannot.
pub(super) fn is_work(request: &Request) -> bool {
    let group = request.resource.split_once('.').map_or("", |(_, group)| group);
    request.is_write()
        && !request.is_for_lease()
        && !request.leader_election
        && !matches!(request.resource.as_str(), "events" | "events.events.k8s.io")
        && !matches!(group, "authentication.k8s.io" | "authorization.k8s.io")
}

/// Whether a request has changed an object. The API server records a revision only for those that have.
pub(super) fn has_effect(request: &Request) -> bool {
    request.revision.is_some()
}

/// Whether a Fault has affected a request. The API server records that Fault's name.
pub(super) fn is_injected(request: &Request) -> bool {
    !request.fault.is_empty()
}

/// A resource without its subresource.
pub(super) fn main_resource(resource: &str) -> &str {
    resource.split('/').next().unwrap_or_default()
}

/// The writes among a client's requests, numbered.
pub(super) fn writes(requests: &[Request]) -> Vec<(Write, &Request)> {
    let mut counts = BTreeMap::<_, u64>::new();
    let mut writes = Vec::new();
    for request in requests.iter().filter(|request| is_work(request)) {
        let count = counts.entry((&request.verb, &request.resource)).or_default();
        *count += 1;

        let write = Write { verb: request.verb.clone(), resource: request.resource.clone(), number: *count };
        writes.push((write, request));
    }
    writes
}

/// A client's numbered writes, without the repetitions at the end. After its last change, an operator may repeat the
/// same writes for ever, when it resyncs or retries in the same state.
pub(super) fn distinct_writes(requests: &[Request]) -> Vec<(Write, &Request)> {
    // Every write up to the last one that has changed an object counts.
    let mut distinct = writes(requests);
    let last_change = distinct.iter().rposition(|(_, request)| has_effect(request));
    let after_last_change = distinct.split_off(last_change.map_or(0, |at| at + 1));

    // Of the later ones, only the first with each verb, object and response counts.
    let mut seen = BTreeSet::new();
    for (write, request) in after_last_change {
        if seen.insert((&request.verb, &request.resource, &request.namespace, &request.name, request.code)) {
            distinct.push((write, request));
        }
    }
    distinct
}

impl Class {
    pub(super) fn restarts_operator(self) -> bool {
        matches!(self, Self::Crash | Self::StaleView)
    }
}

impl Write {
    /// Parses the parts of a seed that name a write: `VERB:RESOURCE:NUMBER`.
    fn parse(parts: &[&str]) -> Option<Self> {
        let [verb, resource, number] = *parts else { return None };
        let number = number.parse().ok().filter(|number| *number > 0)?;
        Some(Self { verb: verb.to_owned(), resource: resource.to_owned(), number })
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

        requests.iter().any(|other| {
            main_resource(&other.resource) == self.main_resource()
                && other.namespace == own.namespace
                && other.name == own.name
                && other.revision > own.revision
        })
    }
}

impl Trial {
    /// Parses a seed: the name of a class, and then the class's own parts, all separated by colons.
    fn parse(seed: &str) -> Option<Self> {
        let (class, rest) = seed.split_once(':')?;
        let class = Class::from_str(class, false).ok()?;
        let parts = Vec::from_iter(rest.split(':'));

        match (class, &parts[..]) {
            (Class::Crash, write) => Write::parse(write).map(Self::Crash),
            (Class::Fail, write) => Write::parse(write).map(Self::Fail),
            (Class::CommitThenFail, write) => Write::parse(write).map(Self::CommitThenFail),
            (Class::Conflict, write) => Write::parse(write).map(Self::Conflict),
            (Class::MissedState, write) => Write::parse(write).map(Self::MissedState),
            (Class::StaleView, [side @ ("before" | "after"), write @ ..]) => {
                Some(Self::StaleView { write: Write::parse(write)?, is_after: *side == "after" })
            }
            (Class::HoldEvents, [resource]) => Some(Self::HoldEvents((*resource).to_owned())),
            (Class::TakeLease, [namespace, name]) => {
                Some(Self::TakeLease { namespace: (*namespace).to_owned(), name: (*name).to_owned() })
            }
            _ => None,
        }
    }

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
        Self::parse(seed).ok_or("expected a seed that this command has printed, such as fail:create:configmaps:1")
    }
}
