//! Limits the size of an object after defaulting.
//!
//! A default is copied into every list item, so a small object can expand to gigabytes. Such an object is not defaulted
//! and cannot be written. If a later change of its definition causes this, it is served as stored and can be deleted.

use serde_json::Value;
use trireme_machinery::field;
use trireme_machinery::path::Path;

use super::CrdVersion;
use crate::apiextensions::{Child, Props};

/// The bytes that defaults may add, which equals the maximum request size.
const MAX_DEFAULTED_BYTES: usize = 3 << 20;
/// The overhead counted per value, in addition to its text.
const VALUE_OVERHEAD: usize = 8;

impl CrdVersion {
    /// Whether an object's defaults are within the size limit.
    pub(crate) fn defaults_fit_limit(&self, object: &Value) -> bool {
        within_budget(&self.props, object)
    }

    /// The error for an object that was too large to default, unless only its metadata differs from `old`.
    ///
    /// Call this before dropping or resetting any part of the object. Otherwise the rest would be validated without
    /// defaults but read with them.
    pub fn check_defaulted(&self, object: &Value, old: Option<&Value>) -> Option<field::Error> {
        fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
            object.as_object().into_iter().flatten().filter(|(name, _)| *name != "metadata")
        }
        let is_allowed = self.defaults_fit_limit(object) || old.is_some_and(|old| content(old).eq(content(object)));
        (!is_allowed).then(|| {
            field::forbidden(&Path::nil(), format!("defaults may not add more than {MAX_DEFAULTED_BYTES} bytes"))
        })
    }
}

/// Whether all defaults that an object lacks fit into the [`MAX_DEFAULTED_BYTES`].
pub(super) fn within_budget(props: &Props, object: &Value) -> bool {
    remaining_budget(props, object, MAX_DEFAULTED_BYTES).is_some()
}

/// The remaining `budget` after a value is defaulted.
fn remaining_budget(props: &Props, value: &Value, budget: usize) -> Option<usize> {
    match value {
        Value::Null if !props.nullable => with_default(props, "", budget),
        Value::Array(items) => match props.item() {
            Some(item) => items.iter().try_fold(budget, |budget, value| remaining_budget(item, value, budget)),
            None => Some(budget),
        },
        Value::Object(fields) => {
            let mut absent =
                props.properties.iter().filter(|(name, field)| field.default.is_some() && !fields.contains_key(*name));
            let budget = absent.try_fold(budget, |budget, (name, field)| with_default(field, name, budget))?;
            let mut present =
                fields.iter().filter_map(|(name, value)| Some((props.child(name).and_then(Child::props)?, value)));
            present.try_fold(budget, |budget, (field, value)| remaining_budget(field, value, budget))
        }
        _ => Some(budget),
    }
}

/// Like [`remaining_budget`], for a default that is inserted under `name` and is itself defaulted.
fn with_default(props: &Props, name: &str, budget: usize) -> Option<usize> {
    let Some(default) = props.default.as_ref().filter(|default| !default.is_null()) else { return Some(budget) };
    remaining_budget(props, default, budget.checked_sub(name.len() + size(default))?)
}

fn size(value: &Value) -> usize {
    let content_size = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(fields) => fields.iter().map(|(name, value)| name.len() + size(value)).sum(),
        _ => 0,
    };
    VALUE_OVERHEAD + content_size
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_defaults_count_toward_the_budget() {
        let fits = |levels: usize| {
            let doubled = |inner, _| json!({"properties": {"a": {"items": inner, "default": [{}, {}]}}});
            within_budget(&serde_json::from_value((0..levels).fold(json!({}), doubled)).unwrap(), &json!({}))
        };
        assert!(fits(10) && !fits(20));
    }
}
