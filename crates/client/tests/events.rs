//! The event recorders: ordering, retries and trace IDs.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, ObjectReference, Pod};
use k8s_openapi::api::events::v1::Event as EventV1;
use serde_json::json;
use trireme_client::{Client, Clock, Config, EventRecorder, EventType, ListParams, SeriesRecorder};
use trireme_telemetry::{Parent, SpanExt as _};
use trireme_testkit::poll;

use crate::{Fixture, over_both_transports};

over_both_transports!(
    events_of_one_second_are_listed_in_order,
    a_lost_response_creates_no_duplicate,
    a_failing_event_does_not_block_later_ones,
    series_events_have_no_last_timestamp,
    events_carry_their_trace_id_if_enabled,
);

fn pod(name: &str) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": name, "namespace": "default", "uid": "u"}})).unwrap()
}

fn event_count(fixture: &Fixture) -> usize {
    fixture.fake.list("events", "default").0.len()
}

async fn list_events(fixture: &Fixture) -> Vec<Event> {
    fixture.client.namespaced::<Event>("default").list(&ListParams::default()).await.unwrap().items
}

async fn events_of_one_second_are_listed_in_order(fixture: Fixture) {
    // One process may have several recorders.
    let clock = Clock::system();
    let recorders = ["kubelet", "other"]
        .map(|component| EventRecorder::new(&fixture.client, component, "", &clock, &fixture.tasks));
    let reasons: Vec<String> = (0..20).map(|number| format!("Reason{number}")).collect();
    for (reason, recorder) in reasons.iter().zip(recorders.iter().cycle()) {
        recorder.event(&pod("web"), EventType::Normal, reason, "text");
    }
    poll::until_true("all are written", || event_count(&fixture) == reasons.len()).await.unwrap();
    let events = list_events(&fixture).await;
    assert_eq!(events.iter().map(|event| event.reason.clone().unwrap()).collect::<Vec<_>>(), reasons);
    for event in events {
        let (name, time) = (event.metadata.name.unwrap(), event.first_timestamp.unwrap().0);
        let nanos = i128::from_str_radix(name.strip_prefix("web.").unwrap(), 16).unwrap();
        assert!((nanos - time.as_nanosecond()).abs() < 2_000_000_000, "{name} is not named after {time}");
    }
}

async fn a_lost_response_creates_no_duplicate(fixture: Fixture) {
    let recorder = EventRecorder::new(&fixture.client, "kubelet", "", &Clock::system(), &fixture.tasks);
    fixture.fake.lose_responses(1);
    recorder.event(&pod("web"), EventType::Warning, "BackOff", "again");
    poll::until_true("the first is written", || fixture.fake.writes() == 1).await.unwrap();
    recorder.event(&pod("web"), EventType::Warning, "BackOff", "again");
    poll::until_true("both are written", || fixture.fake.writes() == 2).await.unwrap();
    let events = list_events(&fixture).await;
    assert_eq!(events.iter().map(|event| event.count).collect::<Vec<_>>(), [Some(2)]);
}

async fn a_failing_event_does_not_block_later_ones(fixture: Fixture) {
    let clock = Clock::system();
    let recorder = EventRecorder::new(&fixture.client, "kubelet", "", &clock, &fixture.tasks);
    let series =
        SeriesRecorder::new(&fixture.client, "default-scheduler", "default-scheduler-h", &clock, &fixture.tasks);
    fixture.fake.fail_writes("bad.");
    for name in ["bad", "web"] {
        recorder.event(&pod(name), EventType::Normal, "Told", "text");
        series.event(&pod(name), None, EventType::Normal, ("Scheduled", "Binding"), "note");
    }
    // Twelve attempts, as many as upstream makes, would take more than a minute.
    let later_events = poll::until_some("the later events", Duration::from_secs(30), async || {
        (event_count(&fixture) == 2).then_some(())
    });
    later_events.await.unwrap();
    let (written, _) = fixture.fake.list("events", "default");
    assert!(written.iter().all(|(event, _)| event["metadata"]["name"].as_str().unwrap().starts_with("web.")));
}

async fn series_events_have_no_last_timestamp(fixture: Fixture) {
    let recorder = SeriesRecorder::new(
        &fixture.client,
        "default-scheduler",
        "default-scheduler-h",
        &Clock::system(),
        &fixture.tasks,
    );
    let related = ObjectReference { name: Some("other".into()), ..ObjectReference::default() };
    for _ in 0..2 {
        let note = "Successfully assigned default/web to node-1";
        recorder.event(&pod("web"), Some(related.clone()), EventType::Normal, ("Scheduled", "Binding"), note);
    }
    let api = fixture.client.namespaced::<EventV1>("default");
    let with_series = async || {
        let events = api.list(&ListParams::default()).await.unwrap().items;
        events.iter().any(|event| event.series.is_some()).then_some(events)
    };
    let events = poll::until_some("the series is written", poll::TIMEOUT, with_series).await.unwrap();
    let [event] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!(event.series.as_ref().map(|series| series.count), Some(2));
    assert_eq!((event.action.as_deref(), event.reason.as_deref()), (Some("Binding"), Some("Scheduled")));
    assert_eq!(event.reporting_instance.as_deref(), Some("default-scheduler-h"));
    assert!(event.deprecated_last_timestamp.is_none() && event.deprecated_count.is_none());
    assert_eq!(event.related, Some(related));
}

async fn events_carry_their_trace_id_if_enabled(fixture: Fixture) {
    crate::init_telemetry();
    let config = Config { event_trace_ids: true, ..fixture.client.config().clone() };
    let (tracing_client, clock) = (Client::new(config).unwrap(), Clock::system());
    let span = trireme_telemetry::start("sync", Parent::Root, &[]);
    let trace = span.trace_parent().unwrap().trace_id().to_string();
    for (client, names) in [(&fixture.client, ["a", "b"]), (&tracing_client, ["c", "d"])] {
        let recorder = EventRecorder::new(client, "kubelet", "", &clock, &fixture.tasks);
        let series = SeriesRecorder::new(client, "default-scheduler", "default-scheduler-h", &clock, &fixture.tasks);
        span.in_scope(|| {
            recorder.event(&pod(names[0]), EventType::Normal, "Told", "text");
            series.event(&pod(names[1]), None, EventType::Normal, ("Scheduled", "Binding"), "note");
        });
    }
    poll::until_true("all are written", || event_count(&fixture) == 4).await.unwrap();
    for (event, _) in fixture.fake.list("events", "default").0 {
        let (name, annotations) = (event["metadata"]["name"].as_str().unwrap(), &event["metadata"]["annotations"]);
        let expected = if name.starts_with(['c', 'd']) { json!({"trireme.dev/trace-id": trace}) } else { json!(null) };
        assert_eq!(*annotations, expected, "{name}");
    }
}
