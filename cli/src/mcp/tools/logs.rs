//! The log of a Pod, or the merged logs of a workload.

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use trireme_inspect::access::escape;
use trireme_machinery::{labels::Selector, meta, tree};

use super::Tool;
use crate::mcp::{
    answer::Answer,
    cluster::{Cluster, Target, error},
};

const MAX_PODS: usize = 5;
const DEFAULT_LINES: usize = 100;
/// How many of each Pod's last lines are read, to be searched and redacted as a whole.
const SEARCHED_LINES: usize = 5000;
const MAX_LOG_BYTES: usize = 8 << 20;
const MAX_LINE_BYTES: usize = 1000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::mcp) struct Logs {
    /// A Pod, a workload or a Service, such as pod/web-0 or deployment/web.
    object: String,
    /// Defaults to the user's current namespace.
    #[serde(default)]
    namespace: String,
    /// Defaults to an init container that has not finished, or else to the Pod's default container.
    #[serde(default)]
    container: String,
    /// Read the log from before the last restart.
    #[serde(default)]
    previous: bool,
    /// Keep only the lines with this text, in any case.
    #[serde(default)]
    contains: String,
    /// How many of the last lines to return; 100 by default.
    #[serde(default)]
    lines: i32,
}

struct Line<'a> {
    time: Option<jiff::Timestamp>,
    pod: &'a str,
    text: String,
}

impl Tool for Logs {
    const NAME: &str = "logs";
    const DESCRIPTION: &str = "Returns the last lines of a Pod's log, or of up to five Pods of a workload merged by \
        time. Pods that are not ready come first, and a repeated line is counted.";
    const MAX_BYTES: usize = 8000;

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        let limit = usize::try_from(self.lines).ok().context("`lines` must not be negative")?;
        let target = cluster.locate(&self.object)?;
        cluster.hide_secrets(&target.namespace).await?;
        let pods = pods(cluster, &target).await?;
        let chosen = &pods[..pods.len().min(MAX_PODS)];
        let mut lines = Vec::new();
        let mut failures = Vec::new();
        for (pod, result) in chosen.iter().zip(join_all(chosen.iter().map(|pod| self.read(cluster, pod))).await) {
            match result {
                Ok(log) => lines.extend(log.lines().map(|line| Line::parse(meta::name(pod), line))),
                Err(error) => failures.push(format!("{}: {error:#}\n", meta::name(pod))),
            }
        }
        ensure!(failures.len() < chosen.len(), "{}{}", failures.concat(), self.describe_choice(&chosen[0]));
        let wanted = self.contains.to_lowercase();
        lines.retain(|line| line.text.to_lowercase().contains(&wanted));
        lines.sort_by_key(|line| line.time);
        let runs = Vec::from_iter(lines.chunk_by(|a, b| a.pod == b.pod && a.text == b.text));
        let shown = &runs[runs.len().saturating_sub(if limit == 0 { DEFAULT_LINES } else { limit })..];
        let text = String::from_iter(shown.iter().map(|run| format_run(run, chosen.len() > 1)))
            + &failures.concat()
            + &String::from_iter(chosen.iter().map(|pod| self.describe_choice(pod)));
        let summary = format!(
            "Pods read: {} of {}, each for its last {SEARCHED_LINES} lines. Matching lines: {}, of which the last {}.",
            chosen.len() - failures.len(),
            pods.len(),
            lines.len(),
            shown.iter().map(|run| run.len()).sum::<usize>(),
        );
        Ok(Answer::new(text).note(summary).keep_end().if_cut("Pass `contains` to search."))
    }
}

impl Logs {
    fn container_of<'a>(&'a self, pod: &'a Value) -> &'a str {
        let named = Some(self.container.as_str()).filter(|name| !name.is_empty());
        // No other container has a log until the init containers have finished.
        let mut statuses =
            tree::items(&pod["status"]["initContainerStatuses"]).filter(|_| pod["status"]["phase"] == "Pending");
        let init = statuses.find(|it| it["ready"] != true).and_then(|it| it["name"].as_str());
        let names = container_names(pod, "containers");
        let default = meta::annotation(pod, "kubectl.kubernetes.io/default-container").filter(|it| names.contains(it));
        named.or(init).or(default).or(names.first().copied()).unwrap_or_default()
    }

    /// Empty unless there was a choice.
    fn describe_choice(&self, pod: &Value) -> String {
        let names = [container_names(pod, "initContainers"), container_names(pod, "containers")].concat();
        let text = format!("({}: the container {} of {})\n", meta::name(pod), self.container_of(pod), names.join(", "));
        if names.len() > 1 && self.container.is_empty() { text } else { String::new() }
    }

    async fn read(&self, cluster: &Cluster, pod: &Value) -> anyhow::Result<String> {
        let container = escape(self.container_of(pod));
        let path = format!("/api/v1/namespaces/{}/pods/{}/log", escape(meta::namespace(pod)), escape(meta::name(pod)));
        let limits = format!("tailLines={SEARCHED_LINES}&limitBytes={MAX_LOG_BYTES}");
        let query = format!("container={container}&previous={}&timestamps=true&{limits}", self.previous);
        cluster.api.get_plain(&format!("{path}?{query}")).await.map_err(error)
    }
}

impl<'a> Line<'a> {
    fn parse(pod: &'a str, line: &str) -> Self {
        let stamped = line.split_once(' ').and_then(|(time, text)| Some((Some(time.parse().ok()?), text)));
        let (time, text) = stamped.unwrap_or((None, line));
        Self { time, pod, text: console::strip_ansi_codes(text).into_owned() }
    }
}

fn container_names<'a>(pod: &'a Value, list: &str) -> Vec<&'a str> {
    tree::items(&pod["spec"][list]).filter_map(|it| it["name"].as_str()).collect()
}

/// The last of some equal lines.
fn format_run(run: &[Line<'_>], names_pod: bool) -> String {
    let Some(Line { time, pod, text }) = run.last() else { return String::new() };
    let time = time.map(|time| time.strftime("%FT%TZ ").to_string()).unwrap_or_default();
    let pod = if names_pod { format!("{pod} ") } else { String::new() };
    let end = if text.len() > MAX_LINE_BYTES { "…" } else { "" };
    let times = if run.len() > 1 { format!(" (x{})", run.len()) } else { String::new() };
    format!("{time}{pod}{}{end}{times}\n", &text[..text.floor_char_boundary(MAX_LINE_BYTES)])
}

/// The Pod itself or those that the object selects: first those that are not ready, and then the newest.
async fn pods(cluster: &Cluster, target: &Target) -> anyhow::Result<Vec<Value>> {
    let object = cluster.get(&target.path()).await?;
    if target.resource.name() == "pods" {
        return Ok(vec![object]);
    }
    let selector =
        selector(&object["spec"]["selector"]).context("the object selects no Pods; name a Pod or a workload")?;
    let path = format!("/api/v1/namespaces/{}/pods", escape(&target.namespace));
    let list = cluster.get(&format!("{path}?labelSelector={}", escape(&selector.to_string()))).await?;
    let mut pods = Vec::from_iter(tree::items(&list["items"]).cloned());
    ensure!(!pods.is_empty(), "no Pod matches the selector {selector}; `why` can say why");
    let is_ready = |pod: &Value| {
        tree::items(&pod["status"]["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True")
    };
    let has_no_log = |pod: &Value| pod["spec"]["nodeName"].is_null();
    pods.sort_by_key(|pod| (has_no_log(pod), is_ready(pod), std::cmp::Reverse(meta::creation_timestamp(pod))));
    Ok(pods)
}

/// A workload has a label selector, and a Service a map of labels.
fn selector(value: &Value) -> Option<Selector> {
    let is_map = value.as_object()?.values().all(Value::is_string);
    let selector = if is_map { serde_json::json!({"matchLabels": value}) } else { value.clone() };
    Selector::from_label_selector(&selector).ok().filter(|selector| !selector.is_empty())
}
