//! The Events of a namespace or an object, with equal ones counted together.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use trireme_inspect::{access::escape, text::one_line};
use trireme_machinery::{meta, tree};

use super::Tool;
use crate::{
    inspect::diagnosis_text::{age, count},
    mcp::{answer::Answer, cluster::Cluster},
};

const MAX_EVENTS: usize = 5000;
const MAX_MESSAGE_BYTES: usize = 400;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::mcp) struct Events {
    /// KIND/NAME, such as pod/web-0. Without it, the Events of the whole namespace.
    object: String,
    /// Defaults to the user's current namespace.
    namespace: String,
    /// Read all namespaces.
    all_namespaces: bool,
}

impl Tool for Events {
    const NAME: &str = "events";
    const DESCRIPTION: &str = "Lists Events: warnings first, then the newest. Equal messages are counted together.";

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        let mut namespace = cluster.scope(self.all_namespaces)?;
        let mut selector = String::new();
        if !self.object.is_empty() {
            anyhow::ensure!(!self.all_namespaces, "pass either `object` or `all_namespaces`");
            let target = cluster.locate(&self.object)?;
            selector =
                escape(&format!("involvedObject.kind={},involvedObject.name={}", target.resource.kind, target.name));
            namespace = target.namespace;
        }
        cluster.hide_secrets(&namespace).await?;
        let scope = if namespace.is_empty() { String::new() } else { format!("namespaces/{}/", escape(&namespace)) };
        let list = cluster.get(&format!("/api/v1/{scope}events?limit={MAX_EVENTS}&fieldSelector={selector}")).await?;
        let events = Vec::from_iter(tree::items(&list["items"]));
        let is_partial = !tree::text(&list, &["metadata", "continue"]).is_empty();
        let total = format!("{}{}.", count(events.len(), "Event"), if is_partial { " of more were read" } else { "" });
        Ok(Answer::new(summarize(&events, Timestamp::now())).note(total).if_cut("Pass `object` to see its Events."))
    }
}

fn last_seen(event: &Value) -> Option<Timestamp> {
    let times = [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
    times.into_iter().find_map(|time| time.as_str()?.parse().ok()).or(meta::creation_timestamp(event))
}

fn summarize(events: &[&Value], now: Timestamp) -> String {
    let mut groups = BTreeMap::<[&str; 3], Vec<&Value>>::new();
    for event in events {
        groups.entry(["type", "reason", "message"].map(|key| tree::text(event, &[key]))).or_default().push(event);
    }
    let lines = groups.into_iter().filter_map(|([kind, reason, message], events)| {
        let latest = events.iter().max_by_key(|event| last_seen(event))?;
        let time = last_seen(latest).unwrap_or(now);
        let times = |event: &&Value| event["series"]["count"].as_u64().or(event["count"].as_u64()).unwrap_or(1).max(1);
        let [object, namespace, name] =
            ["kind", "namespace", "name"].map(|key| tree::text(latest, &["involvedObject", key]));
        let others = events.iter().filter(|event| event["involvedObject"]["name"] != name).count();
        let line = format!(
            "{} {kind} {reason} (x{}) {object} {}{}: {}",
            age(now.duration_since(time).as_secs()),
            events.iter().map(times).fold(0, u64::saturating_add),
            format!("{namespace}/{name}").trim_start_matches('/'),
            if others > 0 { " and others" } else { "" },
            &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)],
        );
        Some(((kind == "Normal", std::cmp::Reverse(time)), one_line(&line) + "\n"))
    });
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warnings_come_first_and_both_forms_of_a_count_add_up() {
        let pod = |name| json!({"kind": "Pod", "namespace": "n", "name": name});
        let events = [
            json!({"type": "Normal", "reason": "Pulled", "message": "m", "involvedObject": pod("a"), "eventTime": "2026-01-01T00:00:50Z"}),
            json!({"type": "Warning", "reason": "BackOff", "message": "m", "involvedObject": pod("a"), "count": 2, "lastTimestamp": "2026-01-01T00:00:10Z"}),
            json!({"type": "Warning", "reason": "BackOff", "message": "m", "involvedObject": pod("b"), "series": {"count": 3, "lastObservedTime": "2026-01-01T00:00:20Z"}}),
        ];
        assert_eq!(
            summarize(&Vec::from_iter(&events), "2026-01-01T00:01:00Z".parse().unwrap()),
            "40s ago Warning BackOff (x5) Pod n/b and others: m\n10s ago Normal Pulled (x1) Pod n/a: m\n"
        );
    }
}
