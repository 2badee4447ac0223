//! Estimates a request's seats: a list's from its memory, and a write's from its watchers.

use std::time::Duration;

use super::queue::Cost;
use crate::input::options::bool_param;
use crate::types::Request;

/// The maximum seats for a list and for a write.
const MAX_LIST_SEATS: usize = 100;
const MAX_WRITE_SEATS: usize = 10;
/// The bytes per seat of a list, and the most bytes held at once by a response that is streamed from the cache.
const BYTES_PER_SEAT: usize = 100_000;
const MAX_BUFFERED_BYTES: usize = 1_000_000;
/// Notifying this many watchers of an event takes one seat for this long.
const WATCHERS_PER_SEAT: usize = 10;
const NOTIFY_DURATION: Duration = Duration::from_millis(5);

/// Storage statistics of a resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct StorageStats {
    /// The number of objects.
    pub(super) objects: usize,
    /// Their total size.
    pub(super) bytes: usize,
}

/// A request's cost, capped at `max` seats (`None`: the level sets no limit). `storage_stats` returns `None` for an
/// unknown resource.
pub(super) fn cost(
    request: &Request,
    max: Option<usize>,
    storage_stats: impl FnOnce() -> Option<StorageStats>,
    watchers: impl FnOnce() -> usize,
) -> Cost {
    let info = &request.info;
    let capped = |limit: usize| max.unwrap_or(limit).min(limit);
    match info.verb.as_str() {
        "list" | "watch" => list_cost(request, capped(MAX_LIST_SEATS), storage_stats),
        "create" | "update" | "patch" | "delete" if info.is_resource => {
            // Tokens cannot be watched.
            let is_token = info.resource == "serviceaccounts" && info.subresource == "token";
            if is_token { Cost::seats(1) } else { write_cost(watchers(), capped(MAX_WRITE_SEATS)) }
        }
        _ => Cost::seats(1),
    }
}

fn list_cost(request: &Request, max: usize, storage_stats: impl FnOnce() -> Option<StorageStats>) -> Cost {
    let param = |name: &str| request.param(name).unwrap_or_default();
    let (revision, revision_match) = (param("resourceVersion"), param("resourceVersionMatch"));
    let watch = request.info.verb == "watch";
    if watch && !bool_param(request, "sendInitialEvents").unwrap_or(false) && !matches!(revision, "" | "0") {
        return Cost::seats(1);
    }
    let limit = match param("limit") {
        "" => 0,
        limit => match limit.parse::<i64>() {
            Ok(limit) => usize::try_from(limit).unwrap_or(0),
            Err(_) => return Cost::seats(max),
        },
    };
    let Some(StorageStats { objects, bytes }) = storage_stats() else { return Cost::seats(1) };
    let from_cache = watch
        || match revision_match {
            "NotOlderThan" => true,
            "" => param("continue").is_empty() && (limit == 0 || matches!(revision, "" | "0")),
            _ => false,
        };
    let page_size = if limit > 0 { limit.min(objects) } else { objects };
    let has_selector = !param("fieldSelector").is_empty() || !param("labelSelector").is_empty();
    let loaded = if !request.info.name.is_empty() {
        1
    } else if has_selector && !from_cache {
        page_size.max(objects / 2)
    } else {
        page_size
    };
    let bytes = loaded * (bytes / objects.max(1));
    let bytes = if from_cache { bytes.min(MAX_BUFFERED_BYTES) } else { bytes };
    Cost::seats(bytes.div_ceil(BYTES_PER_SEAT).clamp(1, max.max(1)))
}

/// Notifying watchers takes extra seats after the response. With fewer seats it takes longer.
fn write_cost(watchers: usize, max: usize) -> Cost {
    if watchers < WATCHERS_PER_SEAT {
        return Cost::seats(1);
    }
    let seats = watchers.div_ceil(WATCHERS_PER_SEAT);
    let final_seats = seats.min(max.max(1));
    Cost { seats: 1, final_seats, additional_latency: NOTIFY_DURATION.mul_f64(seats as f64 / final_seats as f64) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::RequestInfo;

    fn request(method: &str, path: &str, query: &str) -> Request {
        let query: Vec<(String, String)> = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let mut request = Request { query, ..Request::default() };
        let is_watch = request.param("watch").is_some();
        let selected_name = request.selected_name();
        request.info = RequestInfo::parse(method, path, is_watch, selected_name.as_deref());
        request
    }

    /// Based on upstream's test table: query, objects, object size, maximum seats, expected seats. Here reads without a
    /// revision are served from the cache.
    #[test]
    fn list_cost_follows_memory_use() {
        for (query, objects, size, max, seats) in [
            ("limit=invalid", 799, 10_000, 100, 100),
            ("limit=399&resourceVersion=1", 699, 10_000, 100, 40),
            ("resourceVersion=1", 699, 10_000, 100, 10),
            ("resourceVersion=1", 69, 10_000, 100, 7),
            ("continue=token&limit=399", 699, 10_000, 100, 40),
            ("limit=20&resourceVersion=0", 399, 10_000, 100, 2),
            ("", 799, 10_000, 100, 10),
            ("", 0, 0, 100, 1),
            ("resourceVersion=1&resourceVersionMatch=Exact&limit=399", 699, 10_000, 100, 40),
            ("resourceVersion=1&resourceVersionMatch=NotOlderThan", 79, 10_000, 100, 8),
            ("resourceVersion=1&resourceVersionMatch=Exact", 5000, 10_000, 20, 20),
            ("resourceVersionMatch=foo", 200, 10_000, 100, 20),
            ("fieldSelector=metadata.name%3Dtest&limit=500&resourceVersion=0", 799, 200_000, 100, 2),
            ("continue=token&labelSelector=app%3Dtest&limit=49", 799, 10_000, 100, 40),
            ("continue=token&labelSelector=app%3Dtest&limit=699", 799, 10_000, 100, 70),
            ("resourceVersion=0&labelSelector=app%3Dtest&limit=29", 799, 10_000, 100, 3),
            ("watch=true", 799, 1_000, 100, 8),
            ("watch=true&resourceVersion=0", 799, 1_000, 100, 8),
            ("watch=true&resourceVersion=1", 799, 1_000, 100, 1),
            ("watch=true&sendInitialEvents=true&resourceVersion=1", 799, 1_000, 100, 8),
        ] {
            let storage_stats = StorageStats { objects, bytes: objects * size };
            let cost = cost(&request("GET", "/apis/foo.bar/v1/events", query), Some(max), || Some(storage_stats), || 0);
            assert_eq!(cost, Cost::seats(seats), "{query}");
        }
        let unknown = cost(&request("GET", "/apis/foo.bar/v1/events", ""), Some(100), || None, || 0);
        assert_eq!(unknown, Cost::seats(1));
    }

    /// Upstream's table: watchers, maximum seats, and seats and milliseconds after the response.
    #[test]
    fn write_cost_follows_watcher_count() {
        let foos = "/apis/foo.bar/v1/foos";
        for (watchers, max, final_seats, latency_ms) in
            [(0, 10, 0, 0), (5, 10, 0, 0), (29, 10, 3, 5), (199, 10, 10, 10), (100, 5, 5, 10), (1000, 20, 10, 50)]
        {
            let expected = Cost { seats: 1, final_seats, additional_latency: Duration::from_millis(latency_ms) };
            for (method, path) in [("POST", foos.to_owned()), ("DELETE", format!("{foos}/f"))] {
                let cost = cost(&request(method, &path, ""), Some(max), || None, || watchers);
                assert_eq!(cost, expected, "{watchers} watchers, {method}");
            }
        }
        let token = request("POST", "/api/v1/namespaces/a/serviceaccounts/default/token", "");
        assert_eq!(cost(&token, None, || None, || 5777), Cost::seats(1));
    }
}
