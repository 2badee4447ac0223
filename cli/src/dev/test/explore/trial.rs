//! The faults to try. A trial's text is its seed, and says all that is needed to repeat it. No I/O.

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use serde_json::{Value, json};
use trireme_testing::fault::Request;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Trial {
    /// One write is rejected.
    Fail(Write),
    /// One write succeeds, but the operator gets a timeout.
    CommitThenFail(Write),
    /// The operator's cache of a resource lags.
    HoldEvents(String),
    /// Another holder has the operator's Lease when the test starts.
    TakeLease { namespace: String, name: String },
}

/// One of the operator's writes. Its number counts those with the same verb and resource, whose order is the most stable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    verb: String,
    resource: String,
    number: u64,
}

/// Whether a request is a write that changes the outcome.
pub(super) fn is_work(request: &Request) -> bool {
    let group = request.resource.split_once('.').map_or("", |(_, group)| group);
    request.is_write()
        && !request.is_for_lease()
        && !matches!(request.resource.as_str(), "events" | "events.events.k8s.io")
        && !matches!(group, "authentication.k8s.io" | "authorization.k8s.io")
}

/// The trials for an operator that has made these requests.
pub(super) fn plan(requests: &[Request]) -> Vec<Trial> {
    let mut counts = BTreeMap::<_, u64>::new();
    let mut trials = Vec::new();
    let mut others = Vec::new();
    for request in requests {
        if is_work(request) {
            let number = counts.entry((&request.verb, &request.resource)).and_modify(|count| *count += 1).or_insert(1);
            let write = Write { verb: request.verb.clone(), resource: request.resource.clone(), number: *number };
            trials.extend([Trial::Fail(write.clone()), Trial::CommitThenFail(write)]);
        }
        let other = match request.is_for_lease() {
            true if request.is_write() && !request.name.is_empty() => {
                Trial::TakeLease { namespace: request.namespace.clone(), name: request.name.clone() }
            }
            // The watches of an operator that runs already were opened before the recording.
            false if is_work(request) || request.verb == "watch" => {
                Trial::HoldEvents(request.resource.split('/').next().unwrap_or_default().to_owned())
            }
            _ => continue,
        };
        others.extend((!others.contains(&other)).then_some(other));
    }
    trials.into_iter().chain(others).collect()
}

impl Trial {
    /// The spec of its Fault, without the user.
    pub(super) fn fault(&self, lag: Duration) -> Value {
        let once = |action: &str, Write { verb, resource, number }: &Write| json!({"action": action, "verbs": [verb], "resources": [resource], "skip": number - 1, "times": 1});
        match self {
            Self::Fail(write) => once("Fail", write),
            Self::CommitThenFail(write) => once("CommitThenFail", write),
            Self::HoldEvents(resource) => {
                json!({"action": "HoldEvents", "resources": [resource], "delay": format!("{}ms", lag.as_millis().max(1))})
            }
            Self::TakeLease { namespace, name } => json!({"action": "TakeLease", "namespace": namespace, "name": name}),
        }
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fail(Write { verb, resource, number }) => write!(f, "fail:{verb}:{resource}:{number}"),
            Self::CommitThenFail(Write { verb, resource, number }) => {
                write!(f, "commit-then-fail:{verb}:{resource}:{number}")
            }
            Self::HoldEvents(resource) => write!(f, "hold-events:{resource}"),
            Self::TakeLease { namespace, name } => write!(f, "take-lease:{namespace}:{name}"),
        }
    }
}

impl FromStr for Trial {
    type Err = &'static str;

    fn from_str(seed: &str) -> Result<Self, Self::Err> {
        let invalid = "expected a seed that this command has printed, such as fail:create:configmaps:1";
        let write = |verb: &str, resource: &str, number: &str| {
            let number = number.parse().ok().filter(|number| *number > 0).ok_or(invalid)?;
            Ok(Write { verb: verb.to_owned(), resource: resource.to_owned(), number })
        };
        match Vec::from_iter(seed.split(':'))[..] {
            ["fail", verb, resource, number] => write(verb, resource, number).map(Self::Fail),
            ["commit-then-fail", verb, resource, number] => write(verb, resource, number).map(Self::CommitThenFail),
            ["hold-events", resource] => Ok(Self::HoldEvents(resource.to_owned())),
            ["take-lease", namespace, name] => {
                Ok(Self::TakeLease { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(invalid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_write_watch_and_lease_gets_its_trials_and_each_seed_names_one() {
        let requests = json!([
            {"verb": "update", "resource": "leases.coordination.k8s.io", "namespace": "n", "name": "lock"},
            {"verb": "watch", "resource": "secrets"},
            {"verb": "patch", "resource": "pods/status"},
            {"verb": "create", "resource": "events"},
            {"verb": "patch", "resource": "pods/status"},
        ]);
        let trials = plan(&serde_json::from_value::<Vec<Request>>(requests).unwrap());
        let seeds = Vec::from_iter(trials.iter().map(Trial::to_string));
        let expected = "fail:patch:pods/status:1 commit-then-fail:patch:pods/status:1 fail:patch:pods/status:2 \
            commit-then-fail:patch:pods/status:2 take-lease:n:lock hold-events:secrets hold-events:pods";
        assert_eq!(seeds.join(" "), expected);
        assert_eq!(Vec::from_iter(seeds.iter().map(|seed| seed.parse::<Trial>().unwrap())), trials);
        assert!("fail:create:pods:0".parse::<Trial>().is_err());
    }
}
