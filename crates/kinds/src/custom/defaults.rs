//! Limits the size of an object after defaulting.
//!
//! A default is copied into every list item, so a small object can expand to gigabytes. Such an object is not defaulted and
//! cannot be written. If a later change of its definition causes this, it is served as stored and can be deleted.

use serde_json::Value;
use trireme_machinery::field;
use trireme_machinery::path::Path;

use super::Custom;
use crate::apiextensions::{Child, Props};

/// The bytes that defaults may add, which equals the maximum request size.
const MAX_DEFAULTED_BYTES: usize = 3 << 20;
/// The overhead counted per value, in addition to its text.
const VALUE: usize = 8;

impl Custom {
    /// Whether an object has room for its defaults.
    pub(crate) fn may_default(&self, object: &Value) -> bool {
        fit(&self.props, object)
    }

    /// The error for an object that was too large to default, unless only its metadata differs from `old`.
    ///
    /// Call this before dropping or resetting any part of the object. Otherwise the rest would be validated without
    /// defaults but read with them.
    pub fn check_defaulted(&self, object: &Value, old: Option<&Value>) -> Option<field::Error> {
        fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
            object.as_object().into_iter().flatten().filter(|(name, _)| *name != "metadata")
        }
        let is_sound = self.may_default(object) || old.is_some_and(|old| content(old).eq(content(object)));
        (!is_sound).then(|| {
            field::forbidden(&Path::nil(), format!("defaults may not add more than {MAX_DEFAULTED_BYTES} bytes"))
        })
    }
}

/// Whether all defaults that an object lacks fit into the [`MAX_DEFAULTED_BYTES`].
pub(super) fn fit(props: &Props, object: &Value) -> bool {
    room_left(props, object, MAX_DEFAULTED_BYTES).is_some()
}

/// The remaining `room` after a value is defaulted.
fn room_left(props: &Props, value: &Value, room: usize) -> Option<usize> {
    match value {
        Value::Null if !props.nullable => with_default(props, "", room),
        Value::Array(items) => match props.item() {
            Some(item) => items.iter().try_fold(room, |room, value| room_left(item, value, room)),
            None => Some(room),
        },
        Value::Object(fields) => {
            let mut absent =
                props.properties.iter().filter(|(name, field)| field.default.is_some() && !fields.contains_key(*name));
            let room = absent.try_fold(room, |room, (name, field)| with_default(field, name, room))?;
            let mut given =
                fields.iter().filter_map(|(name, value)| Some((props.child(name).and_then(Child::props)?, value)));
            given.try_fold(room, |room, (field, value)| room_left(field, value, room))
        }
        _ => Some(room),
    }
}

/// The same for a default that is inserted under `name`, which is itself defaulted.
fn with_default(props: &Props, name: &str, room: usize) -> Option<usize> {
    let Some(default) = props.default.as_ref().filter(|default| !default.is_null()) else { return Some(room) };
    room_left(props, default, room.checked_sub(name.len() + size(default))?)
}

fn size(value: &Value) -> usize {
    let within = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(fields) => fields.iter().map(|(name, value)| name.len() + size(value)).sum(),
        _ => 0,
    };
    VALUE + within
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn defaults_within_defaults_count() {
        let fits = |levels: usize| {
            let doubled = |inner, _| json!({"properties": {"a": {"items": inner, "default": [{}, {}]}}});
            fit(&serde_json::from_value((0..levels).fold(json!({}), doubled)).unwrap(), &json!({}))
        };
        assert!(fits(10) && !fits(20));
    }
}
