//! Maps, and objects, which are maps with a type.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::Value;
use crate::error::Error;
use crate::types::ObjectType;

/// A map key. Signed and unsigned integers share one key space.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// `true` or `false`
    Bool(bool),
    /// An integer that fits in an `i64`.
    Int(i64),
    /// An integer that does not.
    Uint(u64),
    /// Text.
    String(Arc<str>),
}

impl Key {
    /// Converts a value to a key.
    pub fn new(value: &Value) -> Result<Self, Error> {
        match value {
            Value::Bool(value) => Ok(Self::Bool(*value)),
            Value::Int(value) => Ok(Self::Int(*value)),
            Value::Uint(value) => Ok(i64::try_from(*value).map_or(Self::Uint(*value), Self::Int)),
            Value::String(value) => Ok(Self::String(value.clone())),
            // A double without a fractional part matches the equal integer key.
            Value::Double(value) if value.trunc() == *value && value.abs() < 9.0e18 => Ok(Self::Int(*value as i64)),
            other => Err(Error::evaluate(format!("unsupported key type: {}", other.type_of().name()))),
        }
    }

    /// Converts back to a value.
    #[must_use]
    pub fn value(&self) -> Value {
        match self {
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(value) => Value::Int(*value),
            Self::Uint(value) => Value::Uint(*value),
            Self::String(value) => Value::String(value.clone()),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.value())
    }
}

/// An entry's weight.
fn entry_weight(key: &Key, value: &Value) -> u64 {
    let key = if let Key::String(text) = key { text.len() as u64 } else { 1 };
    key.saturating_add(value.weight())
}

/// Values by key, in the order of keys.
#[derive(Debug, Clone, Default)]
pub struct Map {
    entries: Arc<BTreeMap<Key, Value>>,
    object_type: Option<Arc<ObjectType>>,
    weight: u64,
    height: usize,
    has_empty_default: bool,
}

impl Map {
    /// Creates a map from its entries.
    #[must_use]
    pub fn new(entries: BTreeMap<Key, Value>) -> Self {
        let weight = entries.iter().fold(1, |sum: u64, (key, value)| sum.saturating_add(entry_weight(key, value)));
        let height = 1 + entries.values().map(Value::height).max().unwrap_or(0);
        Self { entries: Arc::new(entries), object_type: None, weight, height, has_empty_default: false }
    }

    /// Makes a lookup of a missing key give an empty map. Such a key is still not `in` this map.
    #[must_use]
    pub fn with_empty_default(self) -> Self {
        Self { has_empty_default: true, ..self }
    }

    /// The value that an expression finds for a key.
    pub(crate) fn find(&self, key: &Key) -> Option<Value> {
        self.get(key).cloned().or_else(|| self.has_empty_default.then(|| Value::Map(Self::new(BTreeMap::new()))))
    }

    /// An object: its fields are the keys.
    #[must_use]
    pub fn object(entries: BTreeMap<Key, Value>, object_type: Arc<ObjectType>) -> Self {
        Self { object_type: Some(object_type), ..Self::new(entries) }
    }

    /// The type, if it is an object.
    #[must_use]
    pub fn object_type(&self) -> Option<&Arc<ObjectType>> {
        self.object_type.as_ref()
    }

    /// The value for a key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Value> {
        self.entries.get(key)
    }

    /// Keys and values.
    pub fn iter(&self) -> std::collections::btree_map::Iter<'_, Key, Value> {
        self.entries.iter()
    }

    pub(super) fn weight(&self) -> u64 {
        self.weight
    }

    pub(super) fn height(&self) -> usize {
        self.height
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds an entry. A duplicate key is an error.
    pub fn insert(mut self, key: Key, value: Value) -> Result<Self, Error> {
        if self.entries.contains_key(&key) {
            return Err(Error::evaluate(format!("insert failed: key {key} already exists")));
        }
        self.weight = self.weight.saturating_add(entry_weight(&key, &value));
        self.height = self.height.max(1 + value.height());
        Arc::make_mut(&mut self.entries).insert(key, value);
        Ok(self)
    }

    /// Whether both have the same keys with the same values.
    pub(super) fn equals(&self, other: &Self) -> bool {
        self.len() == other.len()
            && self.iter().zip(other.iter()).all(|((a, x), (b, y))| a.cmp(b) == Ordering::Equal && x.equals(y))
    }
}
