//! The recorder's history of all objects, including deleted ones, and the traces of users' changes.

use futures::{StreamExt as _, stream};
use trireme_history::{Change, Entry, FieldChange};
use trireme_inspect::{history, text::one_line, trace};
use trireme_machinery::time::format_micro;

use super::{CONCURRENCY, Connection, archive::Archive};
use crate::inspect::history_text::user;

const MAX_ENTRIES: usize = 2000;
const MAX_TRACES: usize = 50;
const CHART_WIDTH: usize = 160;
/// An earlier version's secrets are unknown, so the values of all other fields are left out.
const SHOWN_FIELDS: [&str; 5] = [".image", ".replicas", ".nodeName", ".suspend", ".deletionTimestamp"];

/// The latest entries, newest first.
async fn timeline(connection: &Connection, users_only: bool, limit: usize, archive: &Archive) -> Vec<Entry> {
    let (mut entries, mut token) = (Vec::new(), Some(String::new()));
    while let Some(next) = token.take().filter(|_| entries.len() < limit) {
        let query = [("usersOnly", if users_only { "true" } else { "" }), ("continue", &next), ("limit", "200")];
        match history::timeline(&connection.api, &connection.namespace, &query).await {
            Ok(page) => {
                entries.extend(page.entries);
                token = page.continue_token.map(|token| token.to_string());
            }
            Err(failure) => archive.note(format!("history and traces: {}", history::request_error(failure))),
        }
    }
    entries.truncate(limit);
    entries
}

pub(super) async fn history(connection: &Connection, archive: &Archive) {
    let entries = timeline(connection, false, MAX_ENTRIES, archive).await;
    if !entries.is_empty() {
        archive.text(&["history.txt"], &String::from_iter(entries.iter().rev().map(|entry| describe(entry) + "\n")));
    }
}

pub(super) async fn traces(connection: &Connection, archive: &Archive) {
    let entries = timeline(connection, true, 4 * MAX_TRACES, archive).await;
    let mut latest: Vec<(&str, &Entry)> = Vec::new();
    for entry in &entries {
        let id = entry.change.as_ref().map_or("", |change| &change.origin.trace_id);
        if !id.is_empty() && latest.len() < MAX_TRACES && latest.iter().all(|(other, _)| *other != id) {
            latest.push((id, entry));
        }
    }
    let fetch = async |(id, entry)| match history::trace(&connection.api, id).await {
        // It was not sampled, or has expired.
        Ok(trace) if trace.spans.is_empty() => {}
        Ok(mut trace) => {
            // The chart shortens them.
            trace.spans.iter_mut().for_each(|span| span.name = archive.redactor.text(&span.name));
            let text = format!("{}\n\n{}", describe(entry), trace::draw(&trace.spans, CHART_WIDTH, false));
            archive.text(&["traces", &format!("{id}.txt")], &text);
        }
        Err(failure) => archive.note(format!("some traces: {failure}")),
    };
    stream::iter(latest).for_each_concurrent(CONCURRENCY, fetch).await;
}

fn describe(entry: &Entry) -> String {
    let separator = if entry.namespace.is_empty() { "" } else { "/" };
    let object = format!("{} {}{separator}{}", entry.resource, entry.namespace, entry.name);
    one_line(&match (&entry.change, &entry.event) {
        (Some(change @ Change { origin, action, .. }), _) => {
            let (time, fields) = (format_micro(origin.time), fields(entry, change));
            format!("{time}  {object}  {action:?} by {}  trace {}  {fields}", user(origin), origin.trace_id)
        }
        (_, Some(event)) => {
            format!(
                "{}  {object}  {} {}  {}",
                format_micro(event.origin.time),
                event.r#type,
                event.reason,
                event.message
            )
        }
        _ => object,
    })
    .trim_end()
    .to_owned()
}

fn fields(entry: &Entry, change: &Change) -> String {
    let describe = |FieldChange { path, before, after }: &FieldChange| {
        let is_shown = entry.resource != "configmaps" && SHOWN_FIELDS.iter().any(|suffix| path.ends_with(suffix));
        let [before, after] = [before, after].map(|value| value.as_deref().unwrap_or("(none)"));
        let is_scalar = !before.starts_with(['{', '[']) && !after.starts_with(['{', '[']);
        if is_shown && is_scalar { format!("{path} ({before} → {after})") } else { path.clone() }
    };
    Vec::from_iter(change.fields.iter().map(describe)).join(", ")
}
