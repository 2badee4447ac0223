//! A JSON object with unparsed values.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// An object's member names and raw values, in document order.
#[derive(Debug, Default)]
pub(super) struct RawObject<'a>(Vec<(Cow<'a, str>, &'a str)>);

// === impl RawObject ===

impl<'a> RawObject<'a> {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &'a str)> {
        self.0.iter().map(|(name, value)| (&**name, *value))
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.iter().find_map(|(key, value)| (key == name).then_some(value))
    }

    /// Parses a member. Returns the default if it is missing or has another type.
    pub(super) fn parse_or_default<T: Deserialize<'a> + Default>(&self, name: &str) -> T {
        self.get(name).and_then(|value| serde_json::from_str(value).ok()).unwrap_or_default()
    }

    /// Parses only these paths of the object, which avoids parsing a large Pod just for its node name.
    pub(super) fn parse_paths(&self, paths: &[&str]) -> Result<Value, serde_json::Error> {
        let mut picked = Map::new();
        for (name, text) in self.iter() {
            let subpaths: Vec<&str> = paths.iter().copied().filter_map(|path| strip_segment(path, name)).collect();
            if subpaths.is_empty() {
                continue;
            }
            let value = if subpaths.contains(&"") || !text.starts_with('{') {
                serde_json::from_str(text)?
            } else {
                serde_json::from_str::<RawObject<'_>>(text)?.parse_paths(&subpaths)?
            };
            picked.insert(name.to_owned(), value);
        }
        Ok(Value::Object(picked))
    }

    /// A lower bound of the text's length.
    pub(super) fn min_len(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.len() + r#""":,"#.len()).sum()
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for RawObject<'a> {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(members: I) -> Self {
        Self(members.into_iter().map(|(name, value)| (Cow::Borrowed(name), value)).collect())
    }
}

/// Returns the rest of a path if its first segment is `name`.
fn strip_segment<'p>(path: &'p str, name: &str) -> Option<&'p str> {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    (first == name).then_some(rest)
}

impl<'de> Deserialize<'de> for RawObject<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(RawObjectVisitor)
    }
}

struct RawObjectVisitor;

impl<'de> Visitor<'de> for RawObjectVisitor {
    type Value = RawObject<'de>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawObject<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some((Name(name), value)) = map.next_entry::<Name<'de>, &'de RawValue>()? {
            members.push((name, value.get()));
        }
        Ok(RawObject(members))
    }
}

/// A member name that borrows from the input. Without the attribute it would be copied.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);
