//! Applies patches to ordered JSON, for error messages only. Operations that do not apply are skipped.

use serde_json::Value;
use trireme_machinery::patch::json::unescape;

use super::OrderedJson;

/// The work limit of a JSON patch in bytes. Each operation is charged the size of the whole document.
const MAX_WORK_BYTES: usize = 8 << 20;

impl OrderedJson {
    /// Applies a JSON merge patch.
    pub(crate) fn merged(mut self, patch: OrderedJson) -> Self {
        if let (Self::Map(entries), Self::Map(patch)) = (&mut self, patch) {
            merge(entries, patch);
        }
        self
    }

    /// Applies the operations of a JSON patch, or returns `None` if they exceed the work limit. The limits on patching
    /// an object do not suffice here, because `OrderedJson` keeps and copies the values of duplicate keys.
    pub(crate) fn patched(mut self, operations: &OrderedJson) -> Option<Self> {
        self.sort_keys();
        let Self::List(operations) = operations else { return Some(self) };
        let mut budget = MAX_WORK_BYTES;
        for operation in operations {
            budget = budget.checked_sub(self.size())?;
            self.apply_operation(operation);
        }
        Some(self)
    }

    /// The approximate size in bytes.
    fn size(&self) -> usize {
        let nested = match self {
            Self::Scalar(value) => value.as_str().map_or(0, str::len),
            Self::Map(entries) => entries.iter().map(|(key, value)| key.len() + value.size()).sum(),
            Self::List(list) => list.iter().map(Self::size).sum(),
        };
        size_of::<Self>() + nested
    }

    fn apply_operation(&mut self, operation: &OrderedJson) -> Option<()> {
        let path = || operation.get_str("path");
        match operation.get_str("op")? {
            "add" | "replace" if path() == Some("") => {
                *self = operation.get("value")?.clone();
                self.sort_keys();
                Some(())
            }
            "add" => self.set(path()?, operation.get("value").cloned().unwrap_or(NULL), true),
            "replace" => self.set(path()?, operation.get("value").cloned().unwrap_or(NULL), false),
            "remove" => self.take(path()?).map(drop),
            "test" => {
                // A comparison decodes, and so sorts, every nested map.
                let tested = if path()?.is_empty() { self } else { self.get_mut(path()?)? };
                tested.sort_keys_recursively();
                Some(())
            }
            "move" => {
                let moved = self.take(operation.get_str("from")?)?;
                self.set(path()?, moved, true)
            }
            "copy" => {
                let copy = self.get_mut(operation.get_str("from")?).map_or(NULL, |found| found.clone());
                self.set(path()?, copy, true)
            }
            _ => None,
        }
    }

    /// Returns the value at a path.
    fn get_mut(&mut self, path: &str) -> Option<&mut Self> {
        let (target, segment) = self.parent_mut(path)?;
        match target {
            Self::Map(entries) => entries.iter_mut().find(|(key, _)| *key == segment).map(|(_, value)| value),
            Self::List(list) => parse_index(list.len(), &segment).and_then(|at| list.get_mut(at)),
            Self::Scalar(_) => None,
        }
    }

    fn take(&mut self, path: &str) -> Option<Self> {
        let (target, segment) = self.parent_mut(path)?;
        match target {
            Self::Map(entries) => {
                let at = entries.iter().position(|(key, _)| *key == segment)?;
                Some(entries.remove(at).1)
            }
            Self::List(list) => parse_index(list.len(), &segment).map(|at| list.remove(at)),
            Self::Scalar(_) => None,
        }
    }

    /// Sets the value at a path. In a list, `insert` puts it before the existing item.
    fn set(&mut self, path: &str, value: Self, insert: bool) -> Option<()> {
        let (target, segment) = self.parent_mut(path)?;
        match target {
            Self::Map(entries) => put(entries, segment, value),
            Self::List(list) if insert && segment == "-" => list.push(value),
            Self::List(list) if insert => list.insert(parse_index(list.len() + 1, &segment)?, value),
            Self::List(list) => {
                let at = parse_index(list.len(), &segment)?;
                *list.get_mut(at)? = value;
            }
            Self::Scalar(_) => return None,
        }
        Some(())
    }

    /// Returns the container of a path's target, and the path's last segment. Sorts every map along the path.
    fn parent_mut(&mut self, path: &str) -> Option<(&mut Self, String)> {
        let (parent_path, last) = path.rsplit_once('/')?;
        let mut target = self;
        for segment in parent_path.split('/').skip(1) {
            let segment = unescape(segment);
            target = match target {
                Self::Map(entries) => &mut entries.iter_mut().find(|(key, _)| *key == segment)?.1,
                Self::List(list) => {
                    let at = parse_index(list.len(), &segment)?;
                    list.get_mut(at)?
                }
                Self::Scalar(_) => return None,
            };
            target.sort_keys();
        }
        Some((target, unescape(last)))
    }

    /// Turns a map into what Go decodes it to: sorted, with unique keys.
    fn sort_keys(&mut self) {
        if let Self::Map(entries) = self {
            sort_keys(entries);
        }
    }

    fn sort_keys_recursively(&mut self) {
        self.sort_keys();
        match self {
            Self::Map(entries) => entries.iter_mut().for_each(|(_, value)| value.sort_keys_recursively()),
            Self::List(list) => list.iter_mut().for_each(Self::sort_keys_recursively),
            Self::Scalar(_) => {}
        }
    }

    /// Removes nulls from the values that a merge patch adds.
    fn prune_nulls(&mut self) {
        match self {
            Self::Map(entries) => {
                sort_keys(entries);
                entries.retain(|(_, value)| !value.is_null());
                entries.iter_mut().for_each(|(_, value)| value.prune_nulls());
            }
            Self::List(list) => list.iter_mut().for_each(Self::prune_nulls),
            Self::Scalar(_) => {}
        }
    }

    fn is_null(&self) -> bool {
        matches!(self, Self::Scalar(Value::Null))
    }

    fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Map(entries) => entries.iter().rev().find(|(name, _)| name == key).map(|(_, value)| value),
            _ => None,
        }
    }

    fn get_str(&self, key: &str) -> Option<&str> {
        match self.get(key)? {
            Self::Scalar(Value::String(text)) => Some(text),
            _ => None,
        }
    }
}

const NULL: OrderedJson = OrderedJson::Scalar(Value::Null);

fn sort_keys(entries: &mut Vec<(String, OrderedJson)>) {
    // For a duplicate key, the last value wins.
    entries.reverse();
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    entries.dedup_by(|(a, _), (b, _)| a == b);
}

fn put(entries: &mut Vec<(String, OrderedJson)>, key: String, value: OrderedJson) {
    match entries.binary_search_by(|(name, _)| name.cmp(&key)) {
        Ok(at) => entries[at].1 = value,
        Err(at) => entries.insert(at, (key, value)),
    }
}

fn merge(entries: &mut Vec<(String, OrderedJson)>, mut patch: Vec<(String, OrderedJson)>) {
    sort_keys(entries);
    sort_keys(&mut patch);
    for (key, mut value) in patch {
        let at = entries.binary_search_by(|(name, _)| name.cmp(&key)).ok();
        if value.is_null() {
            if let Some(at) = at {
                entries.remove(at);
            }
            continue;
        }
        match (at.map(|at| &mut entries[at].1), value) {
            (Some(OrderedJson::Map(nested)), OrderedJson::Map(patch)) => merge(nested, patch),
            // A value that replaces a map is left as written.
            (Some(target @ OrderedJson::Map(_)), other) => *target = other,
            (_, other) => {
                value = other;
                value.prune_nulls();
                put(entries, key, value);
            }
        }
    }
}

/// Parses an index below `length`. Negative ones count from the end.
fn parse_index(length: usize, segment: &str) -> Option<usize> {
    let number: i64 = segment.parse().ok()?;
    let at = if number < 0 { number + i64::try_from(length).ok()? } else { number };
    usize::try_from(at).ok().filter(|at| *at < length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> OrderedJson {
        OrderedJson::parse(text.as_bytes()).unwrap()
    }

    const OBJECT: &str =
        r#"{"kind":"K","apiVersion":"v1","m":{"z":1,"a":{"y":1,"b":2}},"l":[{"d":1,"c":{"q":1,"p":2}}]}"#;

    /// The results of evanphx/json-patch v4, which upstream uses, for the same input.
    #[test]
    fn merge_sorts_visited_maps() {
        let merged = |patch: &str| read(OBJECT).merged(read(patch)).to_json();
        assert_eq!(
            merged(r#"{"kind":"X"}"#),
            r#"{"apiVersion":"v1","kind":"X","l":[{"d":1,"c":{"q":1,"p":2}}],"m":{"z":1,"a":{"y":1,"b":2}}}"#
        );
        assert_eq!(
            merged(r#"{"m":{"n":{"z":null,"y":1,"b":[{"f":1,"e":null}]}},"l":null}"#),
            r#"{"apiVersion":"v1","kind":"K","m":{"a":{"y":1,"b":2},"n":{"b":[{"f":1}],"y":1},"z":1}}"#
        );
        assert_eq!(
            merged(r#"{"m":[{"z":1,"a":null}],"none":null}"#),
            r#"{"apiVersion":"v1","kind":"K","l":[{"d":1,"c":{"q":1,"p":2}}],"m":[{"z":1,"a":null}]}"#
        );
    }

    #[test]
    fn operations_sort_visited_maps() {
        let patched = |patch: &str| read(OBJECT).patched(&read(patch)).unwrap().to_json();
        assert_eq!(
            patched(r#"[{"op":"add","path":"/l/0/b","value":{"y":1,"x":2}}]"#),
            r#"{"apiVersion":"v1","kind":"K","l":[{"b":{"y":1,"x":2},"c":{"q":1,"p":2},"d":1}],"m":{"z":1,"a":{"y":1,"b":2}}}"#
        );
        assert_eq!(
            patched(r#"[{"op":"test","path":"/m/a","value":{"b":2,"y":1}},{"op":"remove","path":"/l"}]"#),
            r#"{"apiVersion":"v1","kind":"K","m":{"a":{"b":2,"y":1},"z":1}}"#
        );
        assert_eq!(
            patched(
                r#"[{"op":"move","from":"/l/0/c","path":"/n"},{"op":"copy","from":"/m","path":"/l/-"},{"op":"replace","path":"/l/0","value":1}]"#
            ),
            r#"{"apiVersion":"v1","kind":"K","l":[1,{"z":1,"a":{"y":1,"b":2}}],"m":{"z":1,"a":{"y":1,"b":2}},"n":{"q":1,"p":2}}"#
        );
    }
}
