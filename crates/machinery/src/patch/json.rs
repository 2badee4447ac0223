//! JSON Patch: a list of operations, applied atomically.

use serde_json::Value;

use crate::Error;
use crate::codec::StrictError;
use crate::codec::json::kind_of;
use crate::codec::{MAX_RETAINED_DEPTH, footprint};
use crate::go::quote;

/// The maximum number of operations in a patch.
pub const MAX_OPERATIONS: usize = 10_000;
/// The maximum number of bytes that a patch's `copy` operations may copy in total.
const MAX_COPIED_BYTES: usize = 3 << 20;
/// The maximum memory that those copies may take in total.
pub const MAX_COPIED_MEMORY: usize = 64 << 20;

/// The suffix of errors about a missing value.
const MISSING: &str = "missing value";

/// How many times an object's depth may be measured during a patch.
const MAX_DEPTH_MEASUREMENTS: usize = 100;

/// A parsed JSON patch.
#[derive(Debug, Clone, PartialEq)]
pub struct Patch {
    operations: Vec<Operation>,
    /// Strict decoding errors, such as unknown fields.
    pub strict_errors: Vec<StrictError>,
}

#[derive(Debug, Clone, PartialEq)]
struct Operation {
    op: Option<String>,
    path: Option<String>,
    from: Option<String>,
    value: Option<Value>,
}

/// The total size of a patch's copies.
#[derive(Default)]
struct Copied {
    text: usize,
    memory: usize,
}

/// The error for a patch of more than [`MAX_OPERATIONS`].
#[must_use]
pub fn too_many_operations(count: usize) -> Error {
    Error::PatchTooLarge(format!("The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {count}"))
}

// === impl Copied ===

impl Copied {
    /// Counts a copy that is about to be made.
    fn add(&mut self, value: &Value) -> Result<(), String> {
        let text = value.to_string();
        self.text += text.len();
        self.memory += footprint::json(text.as_bytes()).bytes;
        for (size, limit) in [(self.text, MAX_COPIED_BYTES), (self.memory, MAX_COPIED_MEMORY)] {
            if size > limit {
                return Err(format!(
                    "Unable to complete the copy, the accumulated size increase of copy is {size}, exceeding the limit {limit}"
                ));
            }
        }
        Ok(())
    }
}

// === impl Patch ===

impl Patch {
    /// Parses a patch.
    pub fn decode(patch: &Value) -> Result<Self, Error> {
        let decode_error =
            |detail: String| Error::PatchForm(format!("error decoding patch: json: cannot unmarshal {detail}"));
        let list = match patch {
            Value::Array(list) => list.as_slice(),
            Value::Null => &[],
            other => {
                return Err(decode_error(format!("{} into Go value of type []handlers.jsonPatchOp", kind_of(other))));
            }
        };
        let mut operations = Vec::with_capacity(list.len().min(MAX_OPERATIONS));
        let mut violations = Vec::new();
        for (i, item) in list.iter().enumerate() {
            let Value::Object(map) = item else {
                return Err(decode_error(format!("{} into Go value of type handlers.jsonPatchOp", kind_of(item))));
            };
            let text = |name: &str| match map.get(name) {
                None | Some(Value::Null) => Ok(None),
                Some(Value::String(text)) => Ok(Some(text.clone())),
                Some(other) => Err(decode_error(format!(
                    "{} into Go struct field jsonPatchOp.{name} of type string",
                    kind_of(other)
                ))),
            };
            let (op, path, from) = (text("op")?, text("path")?, text("from")?);
            // For an oversized patch, only the structure is checked.
            if i >= MAX_OPERATIONS {
                continue;
            }
            operations.push(Operation { op, path, from, value: map.get("value").cloned() });
            let unknown = map.keys().filter(|key| !matches!(key.as_str(), "op" | "path" | "from" | "value"));
            violations.extend(unknown.map(|key| StrictError::UnknownField(format!("[{i}].{key}"))));
        }
        if list.len() > MAX_OPERATIONS {
            return Err(too_many_operations(list.len()));
        }
        Ok(Self { operations, strict_errors: violations })
    }

    /// Applies all operations to a copy of the object.
    pub fn apply(&self, object: &Value) -> Result<Value, Error> {
        let mut object = object.clone();
        let mut copied = Copied::default();
        let mut depth = Depth::new(&object);
        for operation in &self.operations {
            depth.check(operation, &object).map_err(Error::PatchApply)?;
            operation.apply(&mut object, &mut copied)?;
        }
        Ok(object)
    }
}

// === impl Operation ===

impl Operation {
    fn apply(&self, object: &mut Value, copied: &mut Copied) -> Result<(), Error> {
        match self.op.as_deref().unwrap_or("unknown") {
            "test" => self.test(object),
            op => self.change(op, object, copied).map_err(Error::PatchApply),
        }
    }

    fn test(&self, object: &mut Value) -> Result<(), Error> {
        let path = self.path("test").map_err(Error::PatchApply)?;
        let matches = match path {
            "" => self.value() == *object,
            path => {
                let missing = || format!("test operation does not apply: is missing path: {path}: {MISSING}");
                let location = Location::find(object, path).ok_or_else(missing).map_err(Error::PatchApply)?;
                let test_error = |error| Error::PatchApply(format!("error in test for path: '{path}': {error}"));
                *location.get().map_err(test_error)? == self.value()
            }
        };
        if matches { Ok(()) } else { Err(Error::PatchTest(format!("testing value {path} failed: test failed"))) }
    }

    fn change(&self, op: &str, object: &mut Value, copied: &mut Copied) -> Result<(), String> {
        let missing =
            |kind: &str, path: &str| format!("{op} operation does not apply: doc is missing {kind}: {path}: {MISSING}");
        match op {
            "add" | "remove" => {
                let path = self.path(op)?;
                let location = Location::find(object, path).ok_or_else(|| missing("path", &format!("\"{path}\"")))?;
                let result = if op == "add" { location.add(self.value()) } else { location.remove().map(drop) };
                result.map_err(|error| format!("error in {op} for path: '{path}': {error}"))
            }
            "replace" => match (self.path(op)?, self.value()) {
                ("", value @ (Value::Object(_) | Value::Array(_))) => {
                    *object = value;
                    Ok(())
                }
                ("", _) => Err("replace operation value must be object or array".to_owned()),
                (path, value) => {
                    let location = Location::find(object, path).ok_or_else(|| missing("path", path))?;
                    location.replace(value).map_err(|_| missing("key", path))
                }
            },
            "move" => {
                let from = self.from(op)?;
                let location = Location::find(object, from).ok_or_else(|| missing("from path", from))?;
                let token = location.token.clone();
                let moved = location.remove().map_err(|error| format!("error in move for path: '{token}': {error}"))?;
                let path = self.path(op)?;
                let location = Location::find(object, path).ok_or_else(|| missing("destination path", path))?;
                location.add(moved).map_err(|error| format!("error in move for path: '{path}': {error}"))
            }
            "copy" => {
                let from = self.from(op)?;
                let location = Location::find(object, from).ok_or_else(|| missing("from path", from))?;
                let source = location.get().map_err(|error| format!("error in copy for from: '{from}': {error}"))?;
                let copy = copied.add(source).map(|()| source.clone());
                let path = self.path(op)?;
                let location = Location::find(object, path).ok_or_else(|| missing("destination path", path))?;
                location.add(copy?).map_err(|error| format!("error while adding value during copy: {error}"))
            }
            other => Err(format!("Unexpected kind: {other}")),
        }
    }

    fn path(&self, op: &str) -> Result<&str, String> {
        let prefix = if matches!(op, "add" | "remove" | "copy") { "" } else { "operation missing path field: " };
        self.path.as_deref().ok_or_else(|| format!("{op} operation failed to decode path: {prefix}{MISSING}"))
    }

    fn from(&self, op: &str) -> Result<&str, String> {
        let detail = "operation, missing from field";
        self.from.as_deref().ok_or_else(|| format!("{op} operation failed to decode from: {detail}: {MISSING}"))
    }

    fn value(&self) -> Value {
        self.value.clone().unwrap_or_default()
    }
}

/// An upper bound on the patched object's depth. Operations could otherwise make it too deep to traverse.
struct Depth {
    bound: usize,
    measurements: usize,
}

// === impl Depth ===

impl Depth {
    fn new(object: &Value) -> Self {
        Self { bound: depth(object), measurements: 1 }
    }

    /// Rejects an operation that would make the object too deep.
    fn check(&mut self, operation: &Operation, object: &Value) -> Result<(), String> {
        let segments = |path: &Option<String>| path.as_deref().unwrap_or_default().matches('/').count();
        let depth_after = |bound: usize| match operation.op.as_deref() {
            Some("add" | "replace") => segments(&operation.path) + operation.value.as_ref().map_or(0, depth),
            Some("move" | "copy") => segments(&operation.path) + bound.saturating_sub(segments(&operation.from)),
            _ => 0,
        };
        if depth_after(self.bound) > MAX_RETAINED_DEPTH && self.measurements < MAX_DEPTH_MEASUREMENTS {
            // Moves make the bound an overestimate, so measure again.
            (self.bound, self.measurements) = (depth(object), self.measurements + 1);
        }
        self.bound = self.bound.max(depth_after(self.bound));
        if self.bound > MAX_RETAINED_DEPTH { Err("exceeded max depth".to_owned()) } else { Ok(()) }
    }
}

/// The nesting depth of lists and maps.
fn depth(value: &Value) -> usize {
    match value {
        Value::Array(list) => 1 + list.iter().map(depth).max().unwrap_or(0),
        Value::Object(map) => 1 + map.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// The target of a path.
struct Location<'a> {
    /// A list or a map.
    parent: &'a mut Value,
    /// The index or the key in it.
    token: String,
}

// === impl Location ===

impl<'a> Location<'a> {
    /// Returns `None` if the parent of `path` does not exist.
    fn find(object: &'a mut Value, path: &str) -> Option<Self> {
        let (parent_path, last) = path.rsplit_once('/')?;
        let mut parent = object;
        for token in parent_path.split('/').skip(1) {
            let token = unescape(token);
            parent = match parent {
                Value::Object(map) => map.get_mut(&token)?,
                Value::Array(list) => index(list.len(), &token).ok().and_then(|at| list.get_mut(at))?,
                _ => return None,
            };
        }
        (parent.is_object() || parent.is_array()).then(|| Self { parent, token: unescape(last) })
    }

    fn add(self, value: Value) -> Result<(), String> {
        match self.parent {
            Value::Array(list) if self.token == "-" => list.push(value),
            Value::Array(list) => {
                let token = &self.token;
                let invalid_index = |error| format!("value was not a proper array index: '{token}': {error}");
                number(token).map_err(invalid_index)?;
                list.insert(index(list.len() + 1, token)?, value);
            }
            other => other[self.token] = value,
        }
        Ok(())
    }

    /// A missing map key reads as null.
    fn get(&self) -> Result<&Value, String> {
        match &*self.parent {
            Value::Array(list) => Ok(&list[index(list.len(), &self.token)?]),
            other => Ok(&other[&self.token]),
        }
    }

    /// A missing map key is created.
    fn replace(self, value: Value) -> Result<(), String> {
        match self.parent {
            Value::Array(list) => {
                let at = index(list.len(), &self.token)?;
                list[at] = value;
            }
            other => other[self.token] = value,
        }
        Ok(())
    }

    fn remove(self) -> Result<Value, String> {
        let token = &self.token;
        match self.parent {
            Value::Array(list) => Ok(list.remove(index(list.len(), token)?)),
            Value::Object(map) => {
                map.remove(token).ok_or_else(|| format!("Unable to remove nonexistent key: {token}: {MISSING}"))
            }
            _ => Err(MISSING.to_owned()),
        }
    }
}

fn number(token: &str) -> Result<i64, String> {
    token.parse().map_err(|_| format!("strconv.Atoi: parsing {}: invalid syntax", quote(token)))
}

/// An index below `length`; negative ones count from the end.
fn index(length: usize, token: &str) -> Result<usize, String> {
    let number = number(token)?;
    let at = if number < 0 { number + length as i64 } else { number };
    usize::try_from(at)
        .ok()
        .filter(|at| *at < length)
        .ok_or_else(|| format!("Unable to access invalid index: {number}: invalid index referenced"))
}

/// Unescapes a JSON pointer token.
pub fn unescape(token: &str) -> String {
    token.replace("~1", "/").replace("~0", "~")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(object: Value, patch: Value) -> Result<Value, Error> {
        Patch::decode(&patch)?.apply(&object)
    }

    #[test]
    fn operations_follow_rfc_6902() {
        let object = json!({"a": {"b~/c": 1}, "list": [1, 2, 3], "p": false});
        for (patch, result) in [
            (
                json!([{"op": "add", "path": "/a/x", "value": 5}]),
                json!({"a": {"b~/c": 1, "x": 5}, "list": [1, 2, 3], "p": false}),
            ),
            (
                json!([{"op": "replace", "path": "/a/b~0~1c", "value": 2}]),
                json!({"a": {"b~/c": 2}, "list": [1, 2, 3], "p": false}),
            ),
            (
                json!([{"op": "add", "path": "/list/-", "value": 4}]),
                json!({"a": {"b~/c": 1}, "list": [1, 2, 3, 4], "p": false}),
            ),
            (
                json!([{"op": "add", "path": "/list/0", "value": 0}]),
                json!({"a": {"b~/c": 1}, "list": [0, 1, 2, 3], "p": false}),
            ),
            (json!([{"op": "remove", "path": "/list/-1"}]), json!({"a": {"b~/c": 1}, "list": [1, 2], "p": false})),
            (
                json!([{"op": "move", "from": "/list/0", "path": "/first"}]),
                json!({"a": {"b~/c": 1}, "list": [2, 3], "first": 1, "p": false}),
            ),
            (
                json!([{"op": "copy", "from": "/a", "path": "/list/1"}]),
                json!({"a": {"b~/c": 1}, "list": [1, {"b~/c": 1}, 2, 3], "p": false}),
            ),
            (
                json!([{"op": "test", "path": "/none", "value": null}, {"op": "replace", "path": "", "value": {}}]),
                json!({}),
            ),
        ] {
            assert_eq!(patched(object.clone(), patch.clone()), Ok(result), "{patch}");
        }
    }

    #[test]
    fn a_failing_operation_rejects_the_whole_patch() {
        // The messages are those of Kubernetes' patch library.
        for (patch, expected) in [
            (json!({"op": "frob", "path": "/x"}), "Unexpected kind: frob"),
            (
                json!({"op": "remove", "path": "/none"}),
                "error in remove for path: '/none': Unable to remove nonexistent key: none: missing value",
            ),
            (
                json!({"op": "add", "path": "/list/7", "value": 1}),
                "error in add for path: '/list/7': Unable to access invalid index: 7: invalid index referenced",
            ),
            (
                json!({"op": "replace", "path": "/none/x", "value": 1}),
                "replace operation does not apply: doc is missing path: /none/x: missing value",
            ),
            (
                json!({"op": "replace", "path": "/list/-", "value": 1}),
                "replace operation does not apply: doc is missing key: /list/-: missing value",
            ),
            (json!({"op": "add", "value": 1}), "add operation failed to decode path: missing value"),
            (
                json!({"op": "add", "path": "x", "value": 1}),
                "add operation does not apply: doc is missing path: \"x\": missing value",
            ),
            (
                json!({"op": "copy", "from": "/p/x", "path": "/x"}),
                "copy operation does not apply: doc is missing from path: /p/x: missing value",
            ),
        ] {
            let result = patched(json!({"list": [1], "p": false}), json!([patch]));
            assert_eq!(result, Err(Error::PatchApply(expected.to_owned())), "{patch}");
        }
        let tested = patched(json!({"p": false}), json!([{"op": "test", "path": "/p", "value": true}]));
        assert_eq!(tested, Err(Error::PatchTest("testing value /p failed: test failed".to_owned())));
        let big = json!({"a": "x".repeat(1 << 20)});
        let copies: Vec<Value> =
            (0..4).map(|i| json!({"op": "copy", "from": "/a", "path": format!("/b{i}")})).collect();
        assert!(matches!(patched(big, json!(copies)), Err(Error::PatchApply(_))));
    }

    #[test]
    fn nesting_depth_is_bounded() {
        let nested_lists = |depth: usize| (0..depth).fold(json!(0), |inner, _| json!([inner]));
        let deeper = |from: &str, depth: usize| format!("{from}{}", "/0".repeat(depth));
        // Each of 100 values is nested at the bottom of the previous one.
        let adds: Vec<Value> =
            (0..100).map(|n| json!({"op": "add", "path": deeper("/x", n * 999), "value": nested_lists(999)})).collect();
        assert!(matches!(patched(json!({}), json!(adds)), Err(Error::PatchApply(_))));
        let copies: Vec<Value> = (0..5000).map(|_| json!({"op": "copy", "from": "/a", "path": "/a/a"})).collect();
        assert!(matches!(patched(json!({"a": {}}), json!(copies)), Err(Error::PatchApply(_))));
        // Moving a value back and forth does not increase the depth.
        let moves: Vec<Value> = (0..MAX_OPERATIONS)
            .map(|n| match n % 2 {
                0 => json!({"op": "move", "from": "/a", "path": "/b/b/b/b/b"}),
                _ => json!({"op": "move", "from": "/b/b/b/b/b", "path": "/a"}),
            })
            .collect();
        let object = json!({"a": {"x": 1}, "b": {"b": {"b": {"b": {}}}}});
        assert_eq!(patched(object.clone(), json!(moves)), Ok(object));
    }

    #[test]
    fn malformed_patches_get_go_errors() {
        assert_eq!(
            Patch::decode(&json!({"op": "add"})).unwrap_err().to_string(),
            "error decoding patch: json: cannot unmarshal object into Go value of type []handlers.jsonPatchOp"
        );
        assert_eq!(
            Patch::decode(&json!([{"op": 5}])).unwrap_err().to_string(),
            "error decoding patch: json: cannot unmarshal number into Go struct field jsonPatchOp.op of type string"
        );
        assert_eq!(
            Patch::decode(&json!([{"op": "add", "x": 1}])).unwrap().strict_errors,
            [StrictError::UnknownField("[0].x".to_owned())]
        );
        let many = json!(vec![json!({"op": "test", "path": ""}); MAX_OPERATIONS + 1]);
        assert_eq!(
            Patch::decode(&many).unwrap_err().to_string(),
            "The allowed maximum operations in a JSON patch is 10000, got 10001"
        );
    }
}
