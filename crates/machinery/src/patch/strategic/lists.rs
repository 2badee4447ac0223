//! Merges lists: by key for maps, and as sets for scalars. Lists can be very long, so no step is quadratic.
//!
//! Items in the patch keep the patch's order and the others keep the object's, and the two sequences are interleaved by
//! the object's order.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::{DIRECTIVE, Merger, Rule, SET_ORDER, go_type, no_merge_key, patch_error, unknown_directive};
use crate::Error;
use crate::go::sprint;

/// The first index of each list item, by its merge key or its whole value.
struct Positions<'v> {
    key: Option<&'v str>,
    first: HashMap<Option<&'v Value>, usize>,
}

// === impl Positions ===

impl<'v> Positions<'v> {
    fn new(list: &'v [Value], key: Option<&'v str>) -> Self {
        let mut first = HashMap::with_capacity(list.len());
        for (at, item) in list.iter().enumerate() {
            first.entry(identity(item, key)).or_insert(at);
        }
        Self { key, first }
    }

    fn find(&self, item: &Value) -> Option<usize> {
        self.first.get(&identity(item, self.key)).copied()
    }
}

/// An item's identity.
fn identity<'v>(item: &'v Value, key: Option<&str>) -> Option<&'v Value> {
    match key {
        None => Some(item),
        Some(key) => item.get(key),
    }
}

impl Merger<'_> {
    pub(super) fn merge_list(
        &self,
        original: Vec<Value>,
        patch: Vec<Value>,
        rule: Rule<'_>,
        deleting: bool,
    ) -> Result<Vec<Value>, Error> {
        if !rule.merge && !deleting {
            return Ok(patch);
        }
        if original.is_empty() && patch.is_empty() {
            return Ok(original);
        }
        if !items_are_maps(&original, &patch)? {
            if deleting {
                let deleted: HashSet<&Value> = patch.iter().collect();
                return Ok(original.into_iter().filter(|item| !deleted.contains(item)).collect());
            }
            let mut seen = HashSet::new();
            let merged = original.iter().chain(&patch).filter(|item| seen.insert(*item)).cloned().collect();
            let (listed, others) = split(merged, &patch, None)?;
            return Ok(merge_in_order(listed, others, &patch, &original, None));
        }
        let item_type = rule.ty.and_then(|ty| self.schema.item(ty));
        let Some(key) = rule.key else {
            let name = item_type.map_or("", |ty| self.type_name(ty));
            return Err(patch_error(format!("cannot merge lists without merge key for {name}")));
        };
        let (original, patch) = apply_directives(original, patch, key)?;
        let mut merged = original.clone();
        let mut positions = Positions::new(&original, Some(key)).first;
        for item in &patch {
            let Value::Object(map) = item else { continue };
            let value = map.get(key).ok_or_else(|| no_merge_key(map, key))?;
            match positions.get(&Some(value)) {
                Some(at) => {
                    let before = match merged[*at].take() {
                        Value::Object(before) => before,
                        _ => Map::new(),
                    };
                    merged[*at] = Value::Object(self.merge_map(before, map.clone(), item_type)?);
                }
                None => {
                    positions.insert(Some(value), merged.len());
                    merged.push(item.clone());
                }
            }
        }
        let (listed, others) = split(merged, &patch, Some(key))?;
        Ok(merge_in_order(listed, others, &patch, &original, Some(key)))
    }
}

/// Removes the directive items from the patch, and executes them.
fn apply_directives(mut original: Vec<Value>, patch: Vec<Value>, key: &str) -> Result<(Vec<Value>, Vec<Value>), Error> {
    let mut rest = Vec::with_capacity(patch.len());
    let mut deleted = HashSet::new();
    let mut replace = false;
    for item in patch {
        let Some(map) = item.as_object() else { continue };
        let Some(directive) = map.get(DIRECTIVE) else {
            rest.push(item);
            continue;
        };
        match directive.as_str() {
            Some("delete") => {
                deleted.insert(map.get(key).ok_or_else(|| no_merge_key(map, key))?.clone());
            }
            Some("replace") => replace = true,
            Some("merge") => return Err(patch_error("merging lists cannot yet be specified in the patch".to_owned())),
            _ => return Err(patch_error(unknown_directive(directive, map))),
        }
    }
    original.retain(|item| !item.get(key).is_some_and(|value| deleted.contains(value)));
    Ok(if replace { (rest, Vec::new()) } else { (original, rest) })
}

/// Whether the items are maps; all must be of one type.
fn items_are_maps(original: &[Value], patch: &[Value]) -> Result<bool, Error> {
    let mut types = original.iter().chain(patch).map(go_type);
    let first = types.next().unwrap_or_default();
    if first == "[]interface {}" {
        return Err(Error::PatchApply("lists of lists are not supported".to_owned()));
    }
    if types.any(|other| other != first) {
        let lists = Value::Array(vec![Value::Array(original.to_vec()), Value::Array(patch.to_vec())]);
        return Err(patch_error(format!("list element types are not identical: {}", sprint(&lists))));
    }
    Ok(first == "map[string]interface {}")
}

/// Splits a list into the items that are in `reference` and the others.
pub(super) fn split(
    list: Vec<Value>,
    reference: &[Value],
    key: Option<&str>,
) -> Result<(Vec<Value>, Vec<Value>), Error> {
    let (mut listed, mut others) = (Vec::new(), Vec::new());
    let reference = Positions::new(reference, key);
    for item in list {
        if let Some(key) = key {
            let map = item.as_object().ok_or_else(|| expected_map(&item))?;
            if !map.contains_key(key) {
                return Err(no_merge_key(map, key));
            }
        }
        if reference.find(&item).is_some() { listed.push(item) } else { others.push(item) }
    }
    Ok((listed, others))
}

/// Recombines the two parts of a list: `listed` in the order of `order`, and `others` in the order of `before`.
pub(super) fn merge_in_order(
    mut listed: Vec<Value>,
    mut others: Vec<Value>,
    order: &[Value],
    before: &[Value],
    key: Option<&str>,
) -> Vec<Value> {
    let (order, before) = (Positions::new(order, key), Positions::new(before, key));
    listed.sort_by_cached_key(|item| order.find(item).unwrap_or(usize::MAX));
    others.sort_by_cached_key(|item| before.find(item).unwrap_or(usize::MAX));
    let mut out = Vec::with_capacity(listed.len() + others.len());
    let (mut listed, mut others) = (listed.into_iter().peekable(), others.into_iter().peekable());
    loop {
        let other_first = match (listed.peek(), others.peek()) {
            (None, None) => return out,
            (None, Some(_)) => true,
            (Some(_), None) => false,
            (Some(listed), Some(other)) => match (before.find(other), before.find(listed)) {
                (Some(other), Some(listed)) => other < listed,
                _ => false,
            },
        };
        out.extend(if other_first { others.next() } else { listed.next() });
    }
}

/// Checks that the patch's items follow the order that the patch specifies.
pub(super) fn check_order(patch: &[Value], order: &[Value], key: Option<&str>) -> Result<(), Error> {
    if patch.is_empty() || order.is_empty() {
        return Ok(());
    }
    let mut items = Vec::with_capacity(patch.len());
    for item in patch {
        match key {
            Some(_) => {
                let map = item.as_object().ok_or_else(|| expected_map(item))?;
                if !map.contains_key(DIRECTIVE) {
                    items.push(item);
                }
            }
            None => items.push(item),
        }
    }
    let mut items = items.into_iter().peekable();
    for expected in order {
        let Some(item) = items.peek() else { return Ok(()) };
        let equal = match key {
            None => *item == expected,
            Some(key) => key_of(item, key)? == key_of(expected, key)?,
        };
        if equal {
            items.next();
        }
    }
    match items.peek() {
        None => Ok(()),
        Some(_) => Err(patch_error(format!(
            "The order in patch list:\n{}\n doesn't match {SET_ORDER} list:\n{}\n",
            sprint(&Value::Array(patch.to_vec())),
            sprint(&Value::Array(order.to_vec()))
        ))),
    }
}

fn key_of<'v>(item: &'v Value, key: &str) -> Result<&'v Value, Error> {
    let map: &Map<String, Value> = item.as_object().ok_or_else(|| expected_map(item))?;
    map.get(key).ok_or_else(|| no_merge_key(map, key))
}

fn expected_map(found: &Value) -> Error {
    patch_error(format!("expected a map[string]interface {{}}, but received a {}", go_type(found)))
}
