//! Strategic merge patch: a merge patch that knows the schema, so that lists are merged by their keys.
//!
//! A patch may hold directives: `$patch` (`replace`, `delete`) in a map, `$retainKeys`,
//! `$deleteFromPrimitiveList/<list>` and `$setElementOrder/<list>` beside a list.

mod lists;

use std::collections::HashSet;

use serde_json::{Map, Value};

use crate::Error;
use crate::codec::json::kind_of;
use crate::go::{quote, sprint, type_name};
use crate::schema::{Schema, Shape, TypeId};

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList";
const SET_ORDER: &str = "$setElementOrder";

/// The object with the patch merged in.
pub fn apply(object: &Value, patch: &Value, schema: &Schema, ty: TypeId) -> Result<Value, Error> {
    let patch = match patch {
        Value::Object(map) => map.clone(),
        Value::Null => Map::new(),
        other => {
            return Err(Error::PatchForm(format!(
                "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                kind_of(other)
            )));
        }
    };
    let object = object.as_object().cloned().unwrap_or_default();
    Merger { schema }.merge_map(object, patch, Some(ty)).map(Value::Object)
}

/// How a field is patched.
#[derive(Clone, Copy)]
struct Rule<'a> {
    /// The type of the field's value.
    ty: Option<TypeId>,
    merge: bool,
    replace: bool,
    key: Option<&'a str>,
}

struct Merger<'a> {
    schema: &'a Schema,
}

impl<'a> Merger<'a> {
    fn rule(&self, ty: Option<TypeId>, key: &str) -> Result<Rule<'a>, Error> {
        let default_rule = |ty| Rule { ty, merge: false, replace: false, key: None };
        let Some(ty) = ty else { return Ok(default_rule(None)) };
        match self.schema.shape(ty) {
            Shape::Object(object) => match object.field(key) {
                Some(field) => Ok(Rule {
                    ty: Some(field.ty),
                    merge: field.patch_strategy.merge,
                    replace: field.patch_strategy.replace,
                    key: field.patch_merge_key.as_deref(),
                }),
                None if object.rest.is_some() => Ok(default_rule(None)),
                None => Err(patch_error(format!(
                    "unable to find api field in struct {} for the json field {}",
                    self.type_name(ty),
                    quote(key)
                ))),
            },
            _ => Ok(default_rule(self.schema.child(ty, key))),
        }
    }

    fn type_name(&self, ty: TypeId) -> &'a str {
        let name = &self.schema.get(ty).go;
        name.rsplit_once('.').map_or(&**name, |(_, name)| name)
    }

    fn merge_map(
        &self,
        mut object: Map<String, Value>,
        mut patch: Map<String, Value>,
        ty: Option<TypeId>,
    ) -> Result<Map<String, Value>, Error> {
        if let Some(directive) = patch.get(DIRECTIVE) {
            return match directive.as_str() {
                Some("replace") => {
                    patch.remove(DIRECTIVE);
                    Ok(patch)
                }
                Some("delete") => Ok(Map::new()),
                _ => Err(patch_error(unknown_directive(directive, &patch))),
            };
        }
        retain_keys(&mut object, &mut patch)?;
        self.merge_ordered_lists(&mut object, &mut patch, ty)?;
        for (name, value) in patch {
            let (key, deleting) = match name.strip_prefix(DELETE_FROM_LIST) {
                None => (name.as_str(), false),
                Some(rest) => (after_slash(rest, "invalid patch format of primitive list")?, true),
            };
            if value.is_null() {
                object.remove(key);
                continue;
            }
            let merged = match (object.remove(key), value) {
                (Some(Value::Object(original)), Value::Object(patch)) => {
                    let rule = self.rule(ty, key)?;
                    Some(Value::Object(if rule.replace { patch } else { self.merge_map(original, patch, rule.ty)? }))
                }
                (Some(Value::Array(original)), Value::Array(patch)) => {
                    let rule = self.rule(ty, key)?;
                    Some(Value::Array(self.merge_list(original, patch, rule, deleting)?))
                }
                (original, _) if deleting => original,
                (_, value) => clean_new_value(value),
            };
            if let Some(merged) = merged {
                object.insert(key.to_owned(), merged);
            }
        }
        Ok(object)
    }

    /// Merges the lists whose order the patch specifies, and removes them from the patch.
    fn merge_ordered_lists(
        &self,
        object: &mut Map<String, Value>,
        patch: &mut Map<String, Value>,
        ty: Option<TypeId>,
    ) -> Result<(), Error> {
        const INVALID_FORMAT: &str = "invalid patch format of setElementOrder list";
        let names: Vec<String> = patch.keys().filter(|key| key.starts_with(SET_ORDER)).cloned().collect();
        for name in names {
            let order = into_list(patch.remove(&name).unwrap_or_default())?;
            let key = after_slash(&name[SET_ORDER.len()..], INVALID_FORMAT)?;
            let original = object.get(key).cloned().map(into_list).transpose()?;
            let patched = patch.get(key).cloned().map(into_list).transpose()?;
            let rule = self.rule(ty, key)?;
            lists::check_order(patched.as_deref().unwrap_or_default(), &order, rule.key)?;
            let before = original.clone().unwrap_or_default();
            let merged = match (original, patched) {
                (None, None) => continue,
                (Some(original), None) => original,
                (None, Some(patched)) => match without_directives(Value::Array(patched)) {
                    Some(Value::Array(patched)) => patched,
                    _ => continue,
                },
                (Some(original), Some(patched)) => self.merge_list(original, patched, rule, false)?,
            };
            let (listed, others) = lists::split(merged, &order, rule.key)?;
            let ordered = lists::merge_in_order(listed, others, &order, &before, rule.key);
            patch.remove(key);
            object.insert(key.to_owned(), Value::Array(ordered));
        }
        Ok(())
    }
}

/// Removes the keys of the object that the patch does not name.
fn retain_keys(object: &mut Map<String, Value>, patch: &mut Map<String, Value>) -> Result<(), Error> {
    let invalid_format = || Error::PatchForm("invalid patch format of retainKeys".to_owned());
    let Some(directive) = patch.remove(RETAIN_KEYS) else { return Ok(()) };
    let Value::Array(retained) = directive else { return Err(invalid_format()) };
    let retained: HashSet<&str> = retained.iter().filter_map(Value::as_str).collect();
    let is_retained = |key: &str| retained.contains(key);
    let has_unretained_key = patch.iter().any(|(key, value)| {
        !value.is_null() && !key.starts_with(DELETE_FROM_LIST) && !key.starts_with(SET_ORDER) && !is_retained(key)
    });
    if has_unretained_key {
        return Err(invalid_format());
    }
    object.retain(|key, _| is_retained(key));
    Ok(())
}

/// Prepares a value that is new in the object, by removing nulls and deletion directives.
fn clean_new_value(value: Value) -> Option<Value> {
    without_directives(without_nulls(value))
}

fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(
            map.into_iter()
                .filter(|(_, value)| !value.is_null())
                .map(|(key, value)| (key, without_nulls(value)))
                .collect(),
        ),
        Value::Array(list) => Value::Array(list.into_iter().map(without_nulls).collect()),
        other => other,
    }
}

fn without_directives(value: Value) -> Option<Value> {
    match value {
        Value::Object(map) if map.contains_key(DIRECTIVE) => None,
        Value::Object(map) => Some(Value::Object(
            map.into_iter().filter_map(|(key, value)| Some((key, without_directives(value)?))).collect(),
        )),
        Value::Array(list) => Some(Value::Array(list.into_iter().filter_map(without_directives).collect())),
        other => Some(other),
    }
}

fn after_slash<'t>(rest: &'t str, message: &str) -> Result<&'t str, Error> {
    rest.strip_prefix('/').ok_or_else(|| Error::PatchForm(message.to_owned()))
}

fn into_list(value: Value) -> Result<Vec<Value>, Error> {
    match value {
        Value::Array(list) => Ok(list),
        other => Err(patch_error(format!("expected a []interface {{}}, but received a {}", go_type(&other)))),
    }
}

/// The type as `%s` prints it, which has no proper form for nil.
fn go_type(value: &Value) -> &'static str {
    if value.is_null() { "%!s(<nil>)" } else { type_name(value) }
}

fn unknown_directive(directive: &Value, map: &Map<String, Value>) -> String {
    format!("unknown patch type: {} in map: {}", sprint(directive), sprint(&Value::Object(map.clone())))
}

fn no_merge_key(map: &Map<String, Value>, key: &str) -> Error {
    patch_error(format!("map: {} does not contain declared merge key: {key}", sprint(&Value::Object(map.clone()))))
}

fn patch_error(message: String) -> Error {
    Error::PatchFailed(message)
}

#[cfg(test)]
mod tests;
