//! Applies patches to ordered JSON, for error messages only. Operations that do not apply are skipped.

use serde_json::Value;
use trireme_machinery::patch::json::unescape;

use super::Text;

/// The work limit of a JSON patch in bytes. Each operation counts as the size of the whole text.
const MAX_WORK: usize = 8 << 20;

impl Text {
    /// Applies a merge patch to the text.
    pub(crate) fn merged(mut self, patch: Text) -> Self {
        if let (Self::Map(own), Self::Map(patch)) = (&mut self, patch) {
            merge(own, patch);
        }
        self
    }

    /// Applies the operations of a JSON patch, or returns `None` if they exceed the work limit. The limits on patching
    /// an object do not suffice here, because a text keeps and copies the values of duplicate keys.
    pub(crate) fn patched(mut self, operations: &Text) -> Option<Self> {
        self.enter();
        let Self::List(operations) = operations else { return Some(self) };
        let mut budget = MAX_WORK;
        for operation in operations {
            budget = budget.checked_sub(self.size())?;
            self.operate(operation);
        }
        Some(self)
    }

    /// The approximate size in bytes.
    fn size(&self) -> usize {
        let within = match self {
            Self::Scalar(value) => value.as_str().map_or(0, str::len),
            Self::Map(entries) => entries.iter().map(|(key, value)| key.len() + value.size()).sum(),
            Self::List(list) => list.iter().map(Self::size).sum(),
        };
        size_of::<Self>() + within
    }

    fn operate(&mut self, operation: &Text) -> Option<()> {
        let path = || operation.text("path");
        match operation.text("op")? {
            "add" | "replace" if path() == Some("") => {
                *self = operation.get("value")?.clone();
                self.enter();
                Some(())
            }
            "add" => self.set(path()?, operation.get("value").cloned().unwrap_or(NULL), true),
            "replace" => self.set(path()?, operation.get("value").cloned().unwrap_or(NULL), false),
            "remove" => self.take(path()?).map(drop),
            "test" => {
                // A comparison enters every nested map.
                let tested = if path()?.is_empty() { self } else { self.at(path()?)? };
                tested.enter_all();
                Some(())
            }
            "move" => {
                let moved = self.take(operation.text("from")?)?;
                self.set(path()?, moved, true)
            }
            "copy" => {
                let copy = self.at(operation.text("from")?).map_or(NULL, |found| found.clone());
                self.set(path()?, copy, true)
            }
            _ => None,
        }
    }

    /// Returns the value at a path.
    fn at(&mut self, path: &str) -> Option<&mut Self> {
        let (target, step) = self.holder(path)?;
        match target {
            Self::Map(entries) => entries.iter_mut().find(|(key, _)| *key == step).map(|(_, value)| value),
            Self::List(list) => index(list.len(), &step).and_then(|at| list.get_mut(at)),
            Self::Scalar(_) => None,
        }
    }

    fn take(&mut self, path: &str) -> Option<Self> {
        let (target, step) = self.holder(path)?;
        match target {
            Self::Map(entries) => {
                let at = entries.iter().position(|(key, _)| *key == step)?;
                Some(entries.remove(at).1)
            }
            Self::List(list) => index(list.len(), &step).map(|at| list.remove(at)),
            Self::Scalar(_) => None,
        }
    }

    /// Sets the value at a path. In a list, `inserts` puts it before the existing item.
    fn set(&mut self, path: &str, value: Self, inserts: bool) -> Option<()> {
        let (target, step) = self.holder(path)?;
        match target {
            Self::Map(entries) => put(entries, step, value),
            Self::List(list) if inserts && step == "-" => list.push(value),
            Self::List(list) if inserts => list.insert(index(list.len() + 1, &step)?, value),
            Self::List(list) => {
                let at = index(list.len(), &step)?;
                *list.get_mut(at)? = value;
            }
            Self::Scalar(_) => return None,
        }
        Some(())
    }

    /// Returns the container of a path's target, and the path's last segment. Enters everything along the path.
    fn holder(&mut self, path: &str) -> Option<(&mut Self, String)> {
        let (above, last) = path.rsplit_once('/')?;
        let mut target = self;
        for step in above.split('/').skip(1) {
            let step = unescape(step);
            target = match target {
                Self::Map(entries) => &mut entries.iter_mut().find(|(key, _)| *key == step)?.1,
                Self::List(list) => {
                    let at = index(list.len(), &step)?;
                    list.get_mut(at)?
                }
                Self::Scalar(_) => return None,
            };
            target.enter();
        }
        Some((target, unescape(last)))
    }

    /// Entering a map turns it into a Go map: sorted, with unique keys.
    fn enter(&mut self) {
        if let Self::Map(entries) = self {
            enter(entries);
        }
    }

    fn enter_all(&mut self) {
        self.enter();
        match self {
            Self::Map(entries) => entries.iter_mut().for_each(|(_, value)| value.enter_all()),
            Self::List(list) => list.iter_mut().for_each(Self::enter_all),
            Self::Scalar(_) => {}
        }
    }

    /// Removes nulls from the values that a merge patch adds.
    fn prune(&mut self) {
        match self {
            Self::Map(entries) => {
                enter(entries);
                entries.retain(|(_, value)| !value.is_null());
                entries.iter_mut().for_each(|(_, value)| value.prune());
            }
            Self::List(list) => list.iter_mut().for_each(Self::prune),
            Self::Scalar(_) => {}
        }
    }

    fn is_null(&self) -> bool {
        matches!(self, Self::Scalar(Value::Null))
    }

    fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Map(entries) => entries.iter().rev().find(|(own, _)| own == key).map(|(_, value)| value),
            _ => None,
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        match self.get(key)? {
            Self::Scalar(Value::String(text)) => Some(text),
            _ => None,
        }
    }
}

const NULL: Text = Text::Scalar(Value::Null);

fn enter(entries: &mut Vec<(String, Text)>) {
    // For a duplicate key, the last value wins.
    entries.reverse();
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    entries.dedup_by(|(a, _), (b, _)| a == b);
}

fn put(entries: &mut Vec<(String, Text)>, key: String, value: Text) {
    match entries.binary_search_by(|(own, _)| own.cmp(&key)) {
        Ok(at) => entries[at].1 = value,
        Err(at) => entries.insert(at, (key, value)),
    }
}

fn merge(own: &mut Vec<(String, Text)>, mut patch: Vec<(String, Text)>) {
    enter(own);
    enter(&mut patch);
    for (key, mut value) in patch {
        let at = own.binary_search_by(|(own, _)| own.cmp(&key)).ok();
        if value.is_null() {
            if let Some(at) = at {
                own.remove(at);
            }
            continue;
        }
        match (at.map(|at| &mut own[at].1), value) {
            (Some(Text::Map(own)), Text::Map(patch)) => merge(own, patch),
            // A value that replaces a map is left as written.
            (Some(target @ Text::Map(_)), other) => *target = other,
            (_, other) => {
                value = other;
                value.prune();
                put(own, key, value);
            }
        }
    }
}

/// Parses an index below `length`. Negative ones count from the end.
fn index(length: usize, step: &str) -> Option<usize> {
    let number: i64 = step.parse().ok()?;
    let at = if number < 0 { number + i64::try_from(length).ok()? } else { number };
    usize::try_from(at).ok().filter(|at| *at < length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Text {
        Text::read(text.as_bytes()).unwrap()
    }

    const OBJECT: &str =
        r#"{"kind":"K","apiVersion":"v1","m":{"z":1,"a":{"y":1,"b":2}},"l":[{"d":1,"c":{"q":1,"p":2}}]}"#;

    /// The results of evanphx/json-patch v4, which upstream uses, for the same input.
    #[test]
    fn merge_sorts_visited_maps() {
        let merged = |patch: &str| read(OBJECT).merged(read(patch)).json();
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
        let patched = |patch: &str| read(OBJECT).patched(&read(patch)).unwrap().json();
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
