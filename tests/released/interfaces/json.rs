//! The JSON of `why`, `history`, `audit`, the history API and the `/debug` endpoints, with every optional key present.
//! `tests/e2e/released_json.rs` checks the real outputs, and those whose types are private.

use serde_json::{Value, json, to_value};
use trireme_client::leases::{Overview, ShardOverview, WorkerOverview};
use trireme_diagnosis::{Component, Diagnosis, Evidence, Source};
use trireme_history::{Action, AuditLog, AuditRecord, Change, Event, FieldChange, Gap, History, Origin};
use trireme_telemetry::{TraceParent, spans::Finished};
use trireme_testkit::released::{self, json_keys};

fn text() -> String {
    "x".to_owned()
}

fn history_api() -> serde_json::Result<[Value; 2]> {
    let time = Some(Default::default());
    let origin = || Origin { impersonator: text(), trace_id: text(), trace_url: text(), ..Origin::default() };
    let gaps = || vec![Gap { from: time, to: Default::default(), reason: text() }];
    let fields = vec![FieldChange { path: text(), before: Some(text()), after: Some(text()) }];
    let change = Change {
        action: Action::Created,
        revision: 1,
        uid: text(),
        origin: origin(),
        status_only: true,
        fields,
        diff: text(),
    };
    let event = Event {
        name: text(),
        revision: 1,
        origin: origin(),
        r#type: text(),
        reason: text(),
        message: text(),
        count: 1,
    };
    let history = History {
        changes: vec![change],
        events: Some(vec![event]),
        gaps: gaps(),
        object: Some(json!({})),
        continue_token: Some(text()),
        pruned_until: time,
        recorded_until: time,
    };
    let records = vec![AuditRecord { origin: origin(), ..AuditRecord::default() }];
    Ok([to_value(history)?, to_value(AuditLog { records, more: true, gaps: gaps(), pruned_until: time })?])
}

fn diagnosis() -> Diagnosis {
    Diagnosis {
        component: Component::Store,
        reason: text(),
        sentence: text(),
        since: Some(Default::default()),
        evidence: vec![Evidence { kind: Source::Event, reference: text(), text: text() }],
        next: vec![text()],
    }
}

fn shards() -> Overview {
    let shard =
        ShardOverview { shard: 0, holder: Some("x".into()), since: Some(Default::default()), epoch: 1, keys: 1 };
    let worker = WorkerOverview { identity: "x".into(), seconds_since_renewal: 1.0, shards: 1, keys: 1 };
    Overview { group: text(), identity: "x".into(), shards: vec![shard], workers: vec![worker] }
}

fn span() -> Finished {
    Finished {
        trace_id: text(),
        span_id: text(),
        parent_span_id: Some(text()),
        name: text(),
        kind: "server",
        start_unix_nanos: 1,
        duration_micros: 1,
        error: Some(text()),
        attributes: [(text(), text())].into(),
        links: Vec::from_iter(TraceParent::new([1; 16], [1; 8], true)),
    }
}

#[test]
fn released_json_keys_are_kept() -> anyhow::Result<()> {
    let [history, audit] = history_api()?;
    let documents = [
        ("history", history),
        ("audit", audit),
        ("why", to_value(diagnosis())?),
        ("/debug/shards[]", to_value(shards())?),
        ("/debug/spans[]", to_value(span())?),
    ];
    released::check("json-types", &documents.map(|(name, value)| json_keys(name, &value)).concat())
}

#[test]
fn a_renamed_key_and_a_changed_type_are_breaks() {
    let before = json_keys("why", &json!({"evidence": [{"ref": "x"}], "since": 1}));
    let after = json_keys("why", &json!({"evidence": [{"reference": "x"}], "since": "1", "new": 1}));
    let expected = ["why.evidence[].ref is gone", "why.since: number is now why.since: string"];
    assert_eq!(crate::breaks(&before, &after), expected);
}
