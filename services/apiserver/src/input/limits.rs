//! Limits a value's depth, its path lengths and the number of objects in its lists.
//!
//! Errors, warnings and conflicts name each field by its full path, so many fields below one long key would produce
//! gigabytes of messages. Upstream has no such limit.

use serde_json::Value;
use trireme_machinery::codec::footprint::Footprint;
use trireme_machinery::status::Status;

/// The maximum total length of all paths in an object. 200,000 values at 300-byte paths fit within it.
const MAX_PATH_BYTES: usize = 64 << 20;
/// The bytes counted per path segment in addition to its key.
const SEGMENT_BYTES: usize = 2;

/// Whether the value is nested at least this deeply.
pub(crate) fn reaches_depth(value: &Value, depth: usize) -> bool {
    depth == 0
        || match value {
            Value::Array(list) => list.iter().any(|item| reaches_depth(item, depth - 1)),
            Value::Object(map) => map.values().any(|item| reaches_depth(item, depth - 1)),
            _ => false,
        }
}

/// Returns 413 for an object that exceeds the limits. An object that already does (`old`) may continue to, so that its
/// finalizers can be removed.
pub(crate) fn validate_size(new: &Value, old: Option<&Value>) -> Result<(), Status> {
    let check_limit = |unit: &str, max: usize, measure: fn(&Value) -> usize| {
        let size = measure(new);
        if size <= max || old.is_some_and(|old| size <= measure(old)) {
            return Ok(());
        }
        Err(Status::request_entity_too_large(format!("{size} {unit}, limit is {max}")))
    };
    check_limit("bytes in the paths of all fields", MAX_PATH_BYTES, |value| path_bytes(value, 0))?;
    check_limit("objects in lists", Footprint::LIMIT.items, count_items)
}

/// Counts the objects in lists. A null among them is decoded as an empty object.
fn count_items(value: &Value) -> usize {
    match value {
        Value::Array(list) => {
            list.iter().map(|item| usize::from(item.is_object() || item.is_null()) + count_items(item)).sum()
        }
        Value::Object(map) => map.values().map(count_items).sum(),
        _ => 0,
    }
}

/// The total path length of a value, whose own path has `prefix_len` bytes, and of everything in it.
fn path_bytes(value: &Value, prefix_len: usize) -> usize {
    let nested: usize = match value {
        Value::Array(list) => list.iter().map(|item| path_bytes(item, prefix_len + SEGMENT_BYTES)).sum(),
        Value::Object(map) => {
            map.iter().map(|(key, item)| path_bytes(item, prefix_len + SEGMENT_BYTES + key.len())).sum()
        }
        _ => 0,
    };
    prefix_len + nested
}
