//! A HorizontalPodAutoscaler: whether it finds what it scales, and what it measures.

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;
use crate::words::quoted;
use crate::{refusal, workload};

/// The conditions without which it does nothing, in the order in which its controller comes to them.
const NEEDED: [&str; 2] = ["AbleToScale", "ScalingActive"];

/// What keeps it from scaling.
pub(crate) fn answer(facts: &Facts, scaler: &Object) -> Option<Answer> {
    let bad = NEEDED.into_iter().filter_map(|kind| scaler.condition(kind)).find(|bad| bad.status == "False")?;
    let reference = |field: &str| scaler.text(&format!("/spec/scaleTargetRef/{field}"));
    let (kind, name) = (reference("kind"), reference("name"));
    let says = |words: &str| bad.message.contains(words);
    let measures = bad.reason.starts_with("FailedGet") && bad.reason != "FailedGetScale";
    // Pods that do not run are not measured.
    let target = facts.find(kind, scaler.namespace(), name).filter(|_| measures);
    if let Some(cause) = target.and_then(|target| workload::answer(facts, target)) {
        return Some(cause.condition(scaler, &bad));
    }
    let refused = refusal::answer(&scaler.to_string(), bad.message);
    if let Some(refused) = refused.filter(|answer| answer.component == Component::Authorization) {
        return Some(refused.condition(scaler, &bad));
    }
    let (component, next) = match bad.reason {
        "ScalingDisabled" => {
            let n = crate::words::flag(scaler.namespace());
            (
                Component::Client,
                format!("kubectl scale {} {} --replicas=1{n}", quoted(&kind.to_lowercase()), quoted(name)),
            )
        }
        "FailedGetScale" if says("not found") => (Component::Client, format!("check that {kind} {name} exists")),
        _ if says("missing request for") => {
            (Component::Client, format!("set a request for the measured resource on every container of {kind} {name}"))
        }
        _ if measures => {
            (Component::Controllers, "check that a metrics server is running: kubectl get apiservices".to_owned())
        }
        _ => (Component::Controllers, "check the controller logs".to_owned()),
    };
    let sentence = format!("{scaler} does not scale: {}", bad.message);
    Some(Answer::new(component, bad.reason, sentence).condition(scaler, &bad).next(next))
}
