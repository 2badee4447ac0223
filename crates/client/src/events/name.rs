//! Generates event names that sort chronologically. kubectl sorts events by whole seconds, and leaves ties in name
//! order.

use std::sync::atomic::{AtomicI64, Ordering};

use jiff::Timestamp;

/// The latest timestamp used in a name by this process.
static LAST_NANOS: AtomicI64 = AtomicI64::new(0);

/// The nanosecond timestamp in an event's name: the current time, made strictly increasing across all recorders.
pub(super) fn unique_nanos(now: Timestamp) -> i64 {
    let now = i64::try_from(now.as_nanosecond()).unwrap_or(i64::MAX);
    let next = |last: i64| now.max(last.saturating_add(1));
    // The closure always returns `Some`, so the update cannot fail.
    LAST_NANOS.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last))).map_or(now, next)
}

/// Generates an event name from the object's name and the timestamp. If that would be invalid (too long, or with a
/// colon as in role names), returns a UUID instead.
pub(super) fn generate(object: &str, unique_nanos: i64) -> String {
    let name = format!("{object}.{unique_nanos:x}");
    if trireme_machinery::names::is_dns1123_subdomain(&name).is_empty() {
        name
    } else {
        uuid::Uuid::new_v4().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_increase_even_if_the_clock_does_not() {
        let at = |nanos: i128| Timestamp::from_nanosecond(4_000_000_000_000_000_000 + nanos).unwrap();
        let names: Vec<_> = [5, 5, 5, 2, 9].map(|nanos| generate("web", unique_nanos(at(nanos)))).into();
        assert_eq!(names[0], "web.3782dace9d900005");
        assert!(names.is_sorted_by(|earlier, later| earlier < later), "{names:?}");
    }

    #[test]
    fn names_are_unique_across_threads() {
        let now = Timestamp::from_second(1_000_000_000).unwrap();
        let generate_batch = move || (0..1000).map(|_| unique_nanos(now)).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| std::thread::spawn(generate_batch)).collect();
        let mut all: Vec<i64> = threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 4000);
    }

    #[test]
    fn invalid_names_fall_back_to_a_uuid() {
        for object in ["system:node", &"a".repeat(253)] {
            assert!(uuid::Uuid::parse_str(&generate(object, 1)).is_ok(), "{object}");
        }
    }
}
