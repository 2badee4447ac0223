//! How far a value extends: in depth, and in the length of its paths.
//!
//! Errors, warnings and conflicts name each field by its whole path, so a body of many fields below one long key would make
//! gigabytes of them. Upstream has no bound on that.

use serde_json::Value;
use trireme_machinery::status::Status;

/// The most bytes that all paths of an object have together: 200,000 values at paths of 300 bytes stay below it.
const MAX_PATH_BYTES: usize = 64 << 20;
/// What a step of a path counts beside its key.
const STEP: usize = 2;

/// Whether anything lies so many levels deep.
pub(crate) fn reaches(value: &Value, depth: usize) -> bool {
    depth == 0
        || match value {
            Value::Array(list) => list.iter().any(|item| reaches(item, depth - 1)),
            Value::Object(map) => map.values().any(|item| reaches(item, depth - 1)),
            _ => false,
        }
}

/// 413 for an object whose paths are too long together. One that is so already (`old`) may stay so, and lose its finalizers.
pub(crate) fn check_paths(new: &Value, old: Option<&Value>) -> Result<(), Status> {
    let bytes = path_bytes(new, 0);
    if bytes <= MAX_PATH_BYTES || old.is_some_and(|old| bytes <= path_bytes(old, 0)) {
        return Ok(());
    }
    Err(Status::request_entity_too_large(format!(
        "the paths of all fields have {bytes} bytes, limit is {MAX_PATH_BYTES}"
    )))
}

/// Of a value whose own path has `own` bytes, and of all within it.
fn path_bytes(value: &Value, own: usize) -> usize {
    let within: usize = match value {
        Value::Array(list) => list.iter().map(|item| path_bytes(item, own + STEP)).sum(),
        Value::Object(map) => map.iter().map(|(key, item)| path_bytes(item, own + STEP + key.len())).sum(),
        _ => 0,
    };
    own + within
}
