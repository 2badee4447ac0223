//! A HorizontalPodAutoscaler: whether its target and its metrics are available.

use crate::model::graph::Graph;
use crate::model::text::quoted;
use crate::model::{Component, Condition, Facts, Finding, Object, Reason};
use crate::rules::leaders::{Leader, LeaderState};
use crate::rules::{denial, workload};

/// The conditions that scaling needs, in the order that the controller evaluates them.
const REQUIRED_CONDITIONS: [&str; 2] = ["AbleToScale", "ScalingActive"];

/// The seconds within which a controller with the default sync period has evaluated a change.
const EVALUATION_TIMEOUT_SECS: i64 = 30;

/// The seconds within which a ready Pod has metrics, and an autoscaler has seen them.
const FIRST_METRICS_SECS: i64 = 120;

/// Diagnoses an autoscaler that cannot scale.
pub(crate) fn diagnose(facts: &Facts, hpa: &Object) -> Option<Finding> {
    diagnose_unevaluated(facts, hpa).or_else(|| diagnose_conditions(facts, hpa))
}

/// The autoscaler's status is missing, or stale because the controllers have stopped.
fn diagnose_unevaluated(facts: &Facts, hpa: &Object) -> Option<Finding> {
    if matches!(Leader::Controllers.state(facts), LeaderState::Expired(_)) {
        return Some(workload::diagnose_controller(facts, hpa, "does not evaluate it"));
    }
    let is_overdue = hpa.last_written().is_some_and(|at| facts.age(at) > EVALUATION_TIMEOUT_SECS);
    (is_overdue && hpa.list("/status/conditions").is_empty()).then(|| {
        workload::diagnose_controller(facts, hpa, "has not evaluated it yet").field(hpa, "status.conditions", "missing")
    })
}

/// The metrics API that a failed condition is about is not registered, or its server is down.
fn diagnose_metrics_api(facts: &Facts, hpa: &Object, failed: &Condition<'_>) -> Option<Finding> {
    let (group, server) = match failed.reason {
        "FailedGetResourceMetric" | "FailedGetContainerResourceMetric" => ("metrics.k8s.io", "metrics server"),
        "FailedGetPodsMetric" | "FailedGetObjectMetric" => ("custom.metrics.k8s.io", "custom metrics adapter"),
        "FailedGetExternalMetric" => ("external.metrics.k8s.io", "external metrics adapter"),
        _ => return None,
    };
    let serves = |api: &Object| api.text("/spec/group") == group;
    if facts.lacks("APIService", serves) {
        let sentence = format!("{hpa} does not scale: the cluster has no {server}, so nothing serves {group}.");
        return Some(
            Finding::new(Component::Controllers, failed.reason, sentence).next(format!("enable or install a {server}")),
        );
    }
    let mut conditions =
        facts.all("APIService").filter(|api| serves(api)).filter_map(|api| Some((api, api.condition("Available")?)));
    let (api, available) = conditions.find(|(_, available)| available.status != "True")?;
    let sentence = format!("{hpa} does not scale: the {server} is unavailable: {}", available.message);
    let finding = Finding::new(Component::Controllers, failed.reason, sentence).condition(api, &available);
    Some(finding.next(format!("check that the {server} is running, and read its logs")))
}

fn diagnose_conditions(facts: &Facts, hpa: &Object) -> Option<Finding> {
    let failed = REQUIRED_CONDITIONS
        .into_iter()
        .filter_map(|kind| hpa.condition(kind))
        .find(|failed| failed.status == "False")?;
    let reference = |field: &str| hpa.text(&format!("/spec/scaleTargetRef/{field}"));
    let (kind, name) = (reference("kind"), reference("name"));
    let mentions = |text: &str| failed.message.contains(text);
    let is_metrics_failure = failed.reason.starts_with("FailedGet") && failed.reason != "FailedGetScale";
    // Pods that are not running have no metrics.
    let target = facts.find(kind, hpa.namespace(), name).filter(|_| is_metrics_failure);
    if let Some(cause) = target.and_then(|target| workload::diagnose(facts, target)) {
        return Some(cause.condition(hpa, &failed));
    }
    if let Some(cause) = diagnose_metrics_api(facts, hpa, &failed) {
        return Some(cause.condition(hpa, &failed));
    }
    let lacks_metrics = mentions("did not receive metrics") || mentions("no metrics returned from resource");
    let is_new = |pod: &&Object| {
        pod.condition("Ready").and_then(|it| it.since).is_some_and(|at| facts.age(at) < FIRST_METRICS_SECS)
    };
    if lacks_metrics && target.is_some_and(|target| Graph::of(facts, target).pods.iter().any(is_new)) {
        let sentence = format!("{hpa} does not scale yet: its new Pods have no metrics.");
        let finding = Finding::new(Component::Controllers, Reason::MetricsPending, sentence).condition(hpa, &failed);
        return Some(finding.next("new Pods have metrics after about a minute: kubectl top pods"));
    }
    let rejection = denial::diagnose(&hpa.to_string(), failed.message);
    if let Some(rejection) = rejection.filter(|finding| finding.component == Component::Authorization) {
        return Some(rejection.condition(hpa, &failed));
    }
    let (component, next) = match failed.reason {
        "ScalingDisabled" => {
            let namespace_flag = crate::model::text::namespace_arg(hpa.namespace());
            (
                Component::Client,
                format!("kubectl scale {} {} --replicas=1{namespace_flag}", quoted(&kind.to_lowercase()), quoted(name)),
            )
        }
        "FailedGetScale" if mentions("not found") => {
            let other = ["Deployment", "StatefulSet"]
                .into_iter()
                .find(|kind| facts.find(kind, hpa.namespace(), name).is_some());
            let retarget = other
                .filter(|other| *other != kind)
                .map(|other| format!("set spec.scaleTargetRef.kind to {other}, which {name} is"));
            (Component::Client, retarget.unwrap_or_else(|| format!("check that {kind} {name} exists")))
        }
        _ if mentions("missing request for") => {
            // The autoscaler reads every Pod that its target's selector matches.
            let own = target.map(|target| Graph::of(facts, target).pods).unwrap_or_default();
            let pod = failed.message.split_once(" of Pod ").map(|(_, rest)| rest.trim());
            let other = pod
                .and_then(|pod| facts.find("Pod", hpa.namespace(), pod))
                .filter(|pod| !own.is_empty() && !own.contains(pod));
            let next = match other {
                Some(pod) => {
                    format!("{pod} also matches the selector of {kind} {name}: give it other labels, or requests")
                }
                None => format!("set a request for the measured resource on every container of {kind} {name}"),
            };
            (Component::Client, next)
        }
        "AmbiguousSelector" => (Component::Client, "keep one autoscaler per workload".to_owned()),
        _ if lacks_metrics => {
            (Component::Controllers, "new Pods have metrics after about a minute: kubectl top pods".to_owned())
        }
        _ if is_metrics_failure => {
            (Component::Controllers, "check that a metrics server is running: kubectl get apiservices".to_owned())
        }
        _ => (Component::Controllers, "check the controller logs".to_owned()),
    };
    let sentence = format!("{hpa} does not scale: {}", failed.message);
    Some(Finding::new(component, failed.reason, sentence).condition(hpa, &failed).next(next))
}
