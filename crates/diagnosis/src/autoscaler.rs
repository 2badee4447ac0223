//! A HorizontalPodAutoscaler: whether its target and its metrics are available.

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::leaders::{Leader, LeaderState};
use crate::object::{Condition, Object};
use crate::text::quoted;
use crate::{denial, workload};

/// The conditions that scaling needs, in the order that the controller evaluates them.
const NEEDED: [&str; 2] = ["AbleToScale", "ScalingActive"];

/// The seconds within which a controller with the default sync period has evaluated a change.
const EVALUATED_WITHIN: i64 = 30;

/// Why it cannot scale.
pub(crate) fn answer(facts: &Facts, scaler: &Object) -> Option<Answer> {
    unevaluated(facts, scaler).or_else(|| failing(facts, scaler))
}

/// Its status is missing, or left over from controllers that have stopped.
fn unevaluated(facts: &Facts, scaler: &Object) -> Option<Answer> {
    if matches!(Leader::Controllers.state(facts), LeaderState::Expired(_)) {
        return Some(workload::controllers(facts, scaler, "does not evaluate it"));
    }
    let is_overdue = scaler.written().is_some_and(|at| facts.age(at) > EVALUATED_WITHIN);
    (is_overdue && scaler.list("/status/conditions").is_empty()).then(|| {
        workload::controllers(facts, scaler, "has not evaluated it yet").field(scaler, "status.conditions", "missing")
    })
}

/// The metrics API that a failed condition is about is not registered, or its server is down.
fn metrics_api(facts: &Facts, scaler: &Object, bad: &Condition<'_>) -> Option<Answer> {
    let (group, server) = match bad.reason {
        "FailedGetResourceMetric" | "FailedGetContainerResourceMetric" => ("metrics.k8s.io", "metrics server"),
        "FailedGetPodsMetric" | "FailedGetObjectMetric" => ("custom.metrics.k8s.io", "custom metrics adapter"),
        "FailedGetExternalMetric" => ("external.metrics.k8s.io", "external metrics adapter"),
        _ => return None,
    };
    let serves = |api: &Object| api.text("/spec/group") == group;
    if facts.lacks("APIService", serves) {
        let sentence = format!("{scaler} does not scale: the cluster has no {server}, so nothing serves {group}.");
        return Some(
            Answer::new(Component::Controllers, bad.reason, sentence).next(format!("enable or install a {server}")),
        );
    }
    let mut conditions =
        facts.all("APIService").filter(|api| serves(api)).filter_map(|api| Some((api, api.condition("Available")?)));
    let (api, down) = conditions.find(|(_, available)| available.status != "True")?;
    let sentence = format!("{scaler} does not scale: the {server} is unavailable: {}", down.message);
    let answer = Answer::new(Component::Controllers, bad.reason, sentence).condition(api, &down);
    Some(answer.next(format!("check that the {server} is running, and read its logs")))
}

fn failing(facts: &Facts, scaler: &Object) -> Option<Answer> {
    let bad = NEEDED.into_iter().filter_map(|kind| scaler.condition(kind)).find(|bad| bad.status == "False")?;
    let reference = |field: &str| scaler.text(&format!("/spec/scaleTargetRef/{field}"));
    let (kind, name) = (reference("kind"), reference("name"));
    let mentions = |words: &str| bad.message.contains(words);
    let is_metrics_failure = bad.reason.starts_with("FailedGet") && bad.reason != "FailedGetScale";
    // Pods that do not run are not measured.
    let target = facts.find(kind, scaler.namespace(), name).filter(|_| is_metrics_failure);
    if let Some(cause) = target.and_then(|target| workload::answer(facts, target)) {
        return Some(cause.condition(scaler, &bad));
    }
    if let Some(cause) = metrics_api(facts, scaler, &bad) {
        return Some(cause.condition(scaler, &bad));
    }
    let refused = denial::answer(&scaler.to_string(), bad.message);
    if let Some(refused) = refused.filter(|answer| answer.component == Component::Authorization) {
        return Some(refused.condition(scaler, &bad));
    }
    let (component, next) = match bad.reason {
        "ScalingDisabled" => {
            let n = crate::text::flag(scaler.namespace());
            (
                Component::Client,
                format!("kubectl scale {} {} --replicas=1{n}", quoted(&kind.to_lowercase()), quoted(name)),
            )
        }
        "FailedGetScale" if mentions("not found") => (Component::Client, format!("check that {kind} {name} exists")),
        _ if mentions("missing request for") => {
            (Component::Client, format!("set a request for the measured resource on every container of {kind} {name}"))
        }
        "AmbiguousSelector" => (Component::Client, "keep one autoscaler per workload".to_owned()),
        _ if mentions("did not receive metrics") || mentions("no metrics returned from resource") => {
            (Component::Controllers, "new Pods have metrics after about a minute: kubectl top pods".to_owned())
        }
        _ if is_metrics_failure => {
            (Component::Controllers, "check that a metrics server is running: kubectl get apiservices".to_owned())
        }
        _ => (Component::Controllers, "check the controller logs".to_owned()),
    };
    let sentence = format!("{scaler} does not scale: {}", bad.message);
    Some(Answer::new(component, bad.reason, sentence).condition(scaler, &bad).next(next))
}
