use std::time::Duration;

use super::*;

type Keys = Queue<&'static str>;

fn work(key: &'static str) -> Work<&'static str> {
    Work { key, triggers: Triggers::default() }
}

/// The next key that is ready at this time.
fn next(queue: &mut Keys, now: Instant) -> Option<&'static str> {
    queue.add_due(now);
    queue.pop().map(|(work, _)| work.key)
}

#[test]
fn keys_are_deduplicated_and_never_processed_concurrently() {
    let mut queue = Keys::default();
    let now = Instant::now();
    for key in ["a", "a", "b"] {
        queue.add(work(key), now);
    }

    assert_eq!(next(&mut queue, now), Some("a"));
    queue.add(work("a"), now);
    assert_eq!(next(&mut queue, now), Some("b"));
    assert_eq!(next(&mut queue, now), None);

    queue.done(&"a");
    assert_eq!(next(&mut queue, now), Some("a"));
}

#[test]
fn backoff_grows_until_forgotten() {
    let mut queue = Keys::default();
    let mut now = Instant::now();
    for expected in [5, 10, 20, 40] {
        queue.retry(work("a"), &DEFAULT_BACKOFF, now);
        now += Duration::from_millis(expected);
        assert_eq!(queue.next_due(), Some(now));
        assert_eq!(next(&mut queue, now), Some("a"));
        queue.done(&"a");
    }

    assert_eq!(queue.failures(&"a"), 4);
    queue.forget(&"a");
    assert_eq!(queue.failures(&"a"), 0);
}

#[test]
fn the_shorter_delay_wins() {
    let mut queue = Keys::default();
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    for seconds in [60, 10, 30] {
        queue.add_at(work("a"), after(seconds));
    }

    assert_eq!(next(&mut queue, after(9)), None);
    assert_eq!(next(&mut queue, after(10)), Some("a"));
    queue.done(&"a");
    assert_eq!(next(&mut queue, after(100)), None);
}

#[test]
fn a_dropped_key_stays_busy_until_done() {
    let mut queue = Keys::default();
    let now = Instant::now();
    for key in ["a", "b", "c"] {
        queue.add(work(key), now);
    }
    queue.add_at(work("a2"), now + Duration::from_secs(1));
    assert_eq!(next(&mut queue, now), Some("a"));
    queue.add(work("a"), now);

    queue.drop_keys(|key| key.starts_with('a') || *key == "b");

    // The key is added again while its dropped work is still running.
    queue.add(work("a"), now);
    let later = now + Duration::from_secs(5);
    assert_eq!(next(&mut queue, later), Some("c"));
    assert_eq!(next(&mut queue, later), None);
    queue.done(&"a");
    assert_eq!(next(&mut queue, later), Some("a"));
}

#[tokio::test]
async fn a_waiting_controller_gets_every_key() {
    let queue = WorkQueue::new();
    let controller = tokio::spawn({
        let queue = queue.clone();
        async move { [queue.take().await.key, queue.take().await.key, queue.take().await.key] }
    });
    tokio::task::yield_now().await;

    for key in 0..3 {
        queue.add(key, Triggers::default());
    }
    assert_eq!(controller.await.unwrap(), [0, 1, 2]);
}
