//! What Trireme's recorder knows: who changed what, and where a rollout spent its time.

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use trireme_history::{Action, Change, FieldChange};
use trireme_inspect::{history, text::one_line, trace};

use super::Tool;
use crate::{
    inspect::{
        diagnosis_text::age,
        history_text,
        redact::{self, REDACTED},
    },
    mcp::{
        answer::Answer,
        cluster::{Cluster, error},
    },
};

const MAX_CHANGES: &str = "50";
const MAX_FIELDS: usize = 8;
const MAX_VALUE_BYTES: usize = 200;
const CHART_WIDTH: usize = 100;
const NO_RECORDER: &str = "this cluster records no changes or traces, which needs Trireme's recorder; use `events`";

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::mcp) struct History {
    /// KIND/NAME, such as configmap/settings; it may have been deleted. Without it, what users changed in the namespace.
    object: String,
    /// Defaults to the user's current namespace.
    namespace: String,
    /// Read all namespaces.
    all_namespaces: bool,
}

impl Tool for History {
    const NAME: &str = "history";
    const DESCRIPTION: &str = "Lists the latest changes, newest first: who made each, and each field's old and new \
        value. They are recorded, and not inferred. Only on Trireme.";

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        ensure!(history::has_recorder(&cluster.resources), NO_RECORDER);
        let mut lines = Vec::new();
        if self.object.is_empty() {
            let namespace = cluster.scope(self.all_namespaces)?;
            cluster.hide_secrets(&namespace).await?;
            let query = [("usersOnly", "true"), ("limit", MAX_CHANGES)];
            let timeline = history::timeline(&cluster.api, &namespace, &query).await.map_err(history::request_error)?;
            for entry in timeline.entries {
                let object = format!("{}/{}/{} ", entry.resource, entry.namespace, entry.name).replace("//", "/");
                lines.extend(entry.change.map(|change| describe(&object, &change)));
            }
        } else {
            ensure!(!self.all_namespaces, "pass either `object` or `all_namespaces`");
            let target = cluster.locate(&self.object)?;
            cluster.hide_secrets(&target.namespace).await?;
            let target = history::Target::new(target.resource.name(), &target.namespace, &target.name);
            let query = [("skipStatus", "true"), ("limit", MAX_CHANGES)];
            let history = history::history(&cluster.api, &target, &query).await.map_err(history::request_error)?;
            for change in history.changes.iter().rev() {
                lines.push(describe("", change));
            }
            lines.extend(history.gaps.iter().map(history_text::gap));
        }
        let answer = Answer::new(lines.join("\n")).if_cut("They are the oldest changes.");
        Ok(if lines.is_empty() { answer.note("No change is recorded.") } else { answer })
    }
}

fn describe(object: &str, change: &Change) -> String {
    let action = match change.action {
        Action::Created => "created",
        Action::Deleted => "deleted",
        Action::Updated => "updated",
        Action::Observed => "found after a gap, changed",
    };
    let time = change.origin.time;
    let when = format!("{} ({})", time.strftime("%FT%TZ"), age(Timestamp::now().duration_since(time).as_secs()));
    let mut lines = vec![format!("{when} {object}{action} by {}", history_text::user(&change.origin))];
    let fields =
        Vec::from_iter(change.fields.iter().filter(|field| !field.path.contains("last-applied-configuration")));
    for FieldChange { path, before, after } in fields.iter().take(MAX_FIELDS) {
        lines.push(one_line(&format!(
            "  {path}: {} → {}",
            value(path, before.as_deref()),
            value(path, after.as_deref())
        )));
    }
    lines.extend((fields.len() > MAX_FIELDS).then(|| format!("  and {} more fields", fields.len() - MAX_FIELDS)));
    lines.join("\n")
}

fn value(path: &str, text: Option<&str>) -> String {
    let Some(text) = text else { return "(none)".to_owned() };
    if path.split(['.', '[', ']', '"']).any(redact::is_sensitive) {
        return REDACTED.to_owned();
    }
    let mut value: Value = serde_json::from_str(text).unwrap_or_else(|_| text.into());
    redact::credentials(&mut value);
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let end = if text.len() > MAX_VALUE_BYTES { "…" } else { "" };
    format!("{}{end}", &text[..text.floor_char_boundary(MAX_VALUE_BYTES)])
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::mcp) struct Trace {
    /// KIND/NAME, such as deployment/web.
    object: String,
    /// Defaults to the user's current namespace.
    #[serde(default)]
    namespace: String,
}

impl Tool for Trace {
    const NAME: &str = "trace";
    const DESCRIPTION: &str = "Explains why an object's latest change was slow: each step from the request to the \
        running Pod, and each wait with its reason. Only on Trireme.";
    const MAX_BYTES: usize = 8000;

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        ensure!(history::has_recorder(&cluster.resources), NO_RECORDER);
        let target = cluster.locate(&self.object)?;
        cluster.hide_secrets(&target.namespace).await?;
        cluster.api.namespace.clone_from(&target.namespace);
        let id = trace::intent_trace_id(&cluster.api, &target.resource, &target.name).await.map_err(error)?;
        let id = id.context("the API server reports no trace for this object")?;
        let cluster = &*cluster;
        let fetch = |id: String| async move {
            let mut spans = history::trace(&cluster.api, &id).await?.spans;
            // The chart shortens them.
            spans.iter_mut().for_each(|span| span.name = cluster.redactor.text(&span.name));
            trace::sort_spans(&mut spans);
            Ok(spans)
        };
        let spans = fetch(id.clone()).await.map_err(history::request_error)?;
        ensure!(
            !spans.is_empty(),
            "the trace {id} was not sampled, has expired, or is about objects that you may not list"
        );
        let resource = target.resource.name();
        let object = Some((resource.as_str(), target.name.as_str()));
        let fetch_other = |id| async move { fetch(id).await.unwrap_or_default() };
        let breakdown = trace::explain(&cluster.api, &id, &spans, object, fetch_other).await;
        let chart = trace::draw_breakdown(&spans, &breakdown, CHART_WIDTH, false);
        Ok(Answer::new(cluster.redactor.text(&chart)).keep_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_credential_is_hidden_by_its_name() {
        let shown = |path, text| value(path, Some(text));
        assert_eq!(shown("spec.containers[c].env[DB_PASSWORD].value", "hunter22"), REDACTED);
        assert!(
            !shown("spec.containers[c]", r#"{"env":[{"name":"API_KEY","value":"hunter22"}]}"#).contains("hunter22")
        );
        assert_eq!(shown("spec.volumes[v].secret.secretName", "database"), "database");
    }
}
