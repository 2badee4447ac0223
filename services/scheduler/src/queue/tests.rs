use serde_json::json;

use super::*;
use crate::testing::pod;

const SECOND: Duration = Duration::from_secs(1);

fn add(queue: &mut Queue, pod: Arc<PodInfo>, now: Instant) {
    queue.set(pod, Triggers::default(), now, |_, _, _| false);
}

fn pop(queue: &mut Queue, now: Instant) -> Option<String> {
    queue.pop(now).map(|queued| queued.pod.name().to_owned())
}

fn rejected_by(plugin: &'static str) -> BTreeSet<&'static str> {
    BTreeSet::from([plugin])
}

#[test]
fn pops_by_priority_then_age() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("old").info(), now);
    add(&mut queue, pod("young").info(), now + SECOND);
    add(&mut queue, pod("high").priority(9).info(), now + SECOND);
    let order: Vec<String> = std::iter::from_fn(|| pop(&mut queue, now + SECOND)).collect();
    assert_eq!(order, ["high", "old", "young"]);
}

#[test]
fn only_a_matching_event_requeues_a_parked_pod() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    let queued = queue.pop(now).unwrap();
    queue.add_unschedulable(queued, rejected_by("Fit"), now);
    assert!(!queue.has_next(now));
    queue.requeue_on_event(&Triggers::default(), now, |plugins, _| plugins.contains("Taint"));
    assert!(!queue.has_next(now));
    queue.requeue_on_event(&Triggers::default(), now, |plugins, _| plugins.contains("Fit"));
    // It is still backing off, but is popped early because no Pod is active.
    assert_eq!(queue.counts(), [0, 1, 0, 0]);
    assert_eq!(pop(&mut queue, now).as_deref(), Some("p"));
}

#[test]
fn error_backoff_is_exponential() {
    let (mut queue, mut now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    for seconds in [1, 2, 4, 8, 10, 10] {
        let queued = queue.pop(now).unwrap();
        queue.requeue_after_error(queued, now);
        assert!(!queue.has_next(now));
        assert_eq!(queue.next_due(), Some(now + SECOND * seconds));
        now += SECOND * seconds;
        assert!(queue.has_next(now));
    }
}

#[test]
fn parked_pods_are_retried_after_a_timeout() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    let queued = queue.pop(now).unwrap();
    queue.add_unschedulable(queued, rejected_by("Fit"), now);
    let due = queue.next_due().unwrap();
    assert_eq!(due, now + MAX_PARKED_TIME);
    assert_eq!(pop(&mut queue, due).as_deref(), Some("p"));
}

#[test]
fn a_gated_pod_waits_for_its_gates() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    let gated = pod("p").set(&["spec", "schedulingGates"], json!([{"name": "g"}]));
    add(&mut queue, gated.info(), now);
    assert_eq!(queue.counts(), [0, 0, 0, 1]);
    assert_eq!(pop(&mut queue, now), None);
    add(&mut queue, pod("p").info(), now);
    assert_eq!(pop(&mut queue, now).as_deref(), Some("p"));
}

#[test]
fn a_change_during_the_attempt_is_not_lost() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    let queued = queue.pop(now).unwrap();
    add(&mut queue, pod("p").label("new", "yes").info(), now);
    assert_eq!(pop(&mut queue, now), None, "the Pod is in flight");
    queue.requeue_after_error(queued, now);
    let queued = queue.pop(now + SECOND).unwrap();
    assert_eq!(queued.pod.labels().get("new").map(String::as_str), Some("yes"));
    queue.done("p");
    queue.remove("p");
    assert_eq!(queue.counts(), [0; 4]);
}

#[test]
fn a_pod_removed_in_flight_is_not_requeued() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    let queued = queue.pop(now).unwrap();
    queue.remove(queued.pod.uid());
    assert!(queue.requeue_after_error(queued, now).is_none());
    assert_eq!(queue.counts(), [0; 4]);
    // The removal does not affect a later Pod with the same UID.
    add(&mut queue, pod("p").info(), now);
    assert_eq!(pop(&mut queue, now).as_deref(), Some("p"));
}

#[test]
fn a_pod_update_can_requeue_it() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    let queued = queue.pop(now).unwrap();
    queue.add_unschedulable(queued, rejected_by("Taint"), now);
    queue.set(pod("p").info(), Triggers::default(), now, |_, _, _| false);
    assert!(!queue.has_next(now));
    queue.set(pod("p").info(), Triggers::default(), now, |plugins, _, _| plugins.contains("Taint"));
    assert!(queue.has_next(now));
}

#[test]
fn a_retry_waits_for_backoff_but_an_event_does_not() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    add(&mut queue, pod("p").info(), now);
    let queued = queue.pop(now).unwrap();
    queue.add_unschedulable(queued, rejected_by("Fit"), now);
    queue.retry_after_backoff(now, |_| true);
    assert!(!queue.has_next(now));
    assert_eq!(queue.next_due(), Some(now + SECOND));
    queue.requeue_on_event(&Triggers::default(), now, |plugins, _| plugins.contains("Fit"));
    assert!(queue.has_next(now));
}
