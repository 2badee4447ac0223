//! A Pod that its node rejected or terminated as a whole.

use super::{neighbors, scheduling};
use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;

pub(super) fn answer(facts: &Facts, pod: &Object) -> Option<Answer> {
    let reason = Some(pod.text("/status/reason")).filter(|reason| !reason.is_empty())?;
    let message = pod.text("/status/message").trim_end();
    let exceeded_own_limit = reason == "Evicted"
        && ["exceeds the limit", "total limit", "exceeded its local"].iter().any(|words| message.contains(words));
    let component = match reason {
        _ if exceeded_own_limit => Component::Workload,
        "Evicted" | "NodeLost" | "NodeShutdown" | "Terminated" => Component::Node,
        "DeadlineExceeded" => Component::Workload,
        _ => Component::Kubelet,
    };
    let answer = Answer::new(component, reason, format!("{pod} was terminated by its node ({reason}): {message}"));
    let answer = answer.field(pod, "status.reason", reason);
    let node = facts.find("Node", "", pod.text("/spec/nodeName"));
    Some(match (reason, node) {
        _ if exceeded_own_limit => {
            answer.next("raise that sizeLimit or ephemeral-storage limit, or write less to disk")
        }
        ("Evicted", _) => answer.next("set the Pod's requests to what it uses: Pods above theirs are evicted first"),
        ("DeadlineExceeded", _) => match pod.number("/spec/activeDeadlineSeconds") {
            Some(seconds) => answer.because(&format!("Its activeDeadlineSeconds is {seconds}.")),
            None => answer,
        },
        ("NodePorts", _) => neighbors::port_holder(facts, pod, answer),
        ("NodeAffinity", Some(node)) => missing_label(pod, node, answer),
        ("TaintToleration", Some(node)) => match scheduling::untolerated(pod, node).as_slice() {
            [] => answer,
            keys => answer.because(&format!("It does not tolerate {} on {node}.", keys.join(", "))),
        },
        _ => match reason.strip_prefix("OutOf") {
            Some(resource) => neighbors::largest_user(facts, pod, resource, answer),
            None => answer,
        },
    })
}

fn missing_label(pod: &Object, node: &Object, answer: Answer) -> Answer {
    let labels = node.labels();
    let mut selector = pod.at("/spec/nodeSelector").as_object().into_iter().flatten();
    match selector.find(|(key, value)| labels.get(*key) != Some(*value)) {
        Some((key, value)) => {
            answer.because(&format!("{node} lacks the label {key}={}.", value.as_str().unwrap_or_default()))
        }
        None => answer,
    }
}
