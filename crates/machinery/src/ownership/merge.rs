//! Lists a value's field paths, merges two values, and removes paths from one.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

use super::set::{Element, Set};
use super::typed::{Form, Items, Typed};

/// The paths of a value's fields, down to its atomic values.
pub(super) fn field_set(ty: Typed<'_>, value: &Value) -> Set {
    let mut set = Set::default();
    match (ty.form(), value) {
        (Form::Fields, Value::Object(fields)) => {
            for (name, value) in fields {
                let Some(child) = ty.child(name) else { continue };
                let is_empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
                let is_leaf = is_leaf(child, value) || is_empty || !ty.declares(name);
                set.put(&Element::field(name), is_leaf, field_set(child, value));
            }
        }
        (Form::Items(list), Value::Array(items)) => {
            for (element, items) in group(items, list) {
                let below = match items.as_slice() {
                    [item] => field_set(list.of, item),
                    // Duplicate items are treated as one.
                    _ => Set::default(),
                };
                set.put(&element, true, below);
            }
        }
        _ => {}
    }
    set
}

/// Whether nothing inside a value can be owned separately.
fn is_leaf(ty: Typed<'_>, value: &Value) -> bool {
    match ty.form() {
        Form::Whole => true,
        Form::Fields => !value.is_object(),
        Form::Items(_) => !value.is_array(),
    }
}

/// Groups a list's items by identity. Items without one are skipped.
pub(super) fn group<'v>(items: &'v [Value], list: Items<'_>) -> BTreeMap<Element, Vec<&'v Value>> {
    let mut grouped: BTreeMap<Element, Vec<&Value>> = BTreeMap::new();
    for item in items {
        if let Ok(element) = list.element(item) {
            grouped.entry(element).or_default().push(item);
        }
    }
    grouped
}

/// Merges `new` into `old`. Returns `None` if nothing is left.
pub(super) fn merge(ty: Typed<'_>, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
    match ty.form() {
        Form::Whole => new.or(old).cloned(),
        // A non-map replaces a map. Null, like an empty map, leaves its contents unchanged.
        Form::Fields if new.is_some_and(|new| !new.is_object() && !new.is_null()) => new.cloned(),
        Form::Fields => merge_fields(ty, old, new),
        Form::Items(list) => merge_items(list, old, new),
    }
}

fn merge_fields(ty: Typed<'_>, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
    let empty = Map::new();
    let (before, after) = (old.and_then(Value::as_object), new.and_then(Value::as_object));
    let (before, after) = (before.unwrap_or(&empty), after.unwrap_or(&empty));
    if before.is_empty() && after.is_empty() {
        return new.or(old).cloned();
    }
    let mut merged = Map::new();
    let gone = before.keys().filter(|name| !after.contains_key(*name));
    for name in after.keys().chain(gone) {
        let (old, new) = (before.get(name), after.get(name));
        let value = match ty.child(name) {
            Some(child) => merge(child, old, new),
            None => new.or(old).cloned(),
        };
        if let Some(value) = value {
            merged.insert(name.clone(), value);
        }
    }
    (!merged.is_empty()).then_some(Value::Object(merged))
}

/// The first index and the count of each element in a list.
fn places<'e>(items: &'e [(Element, &Value)]) -> HashMap<&'e Element, (usize, usize)> {
    let mut places = HashMap::with_capacity(items.len());
    for (at, (element, _)) in items.iter().enumerate() {
        places.entry(element).or_insert((at, 0)).1 += 1;
    }
    places
}

/// Items keep the order of `new`. Those only in `old` keep their positions relative to the others.
fn merge_items(list: Items<'_>, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
    fn known<'v>(side: Option<&'v Value>, list: Items<'_>) -> Vec<(Element, &'v Value)> {
        let items = side.and_then(Value::as_array).into_iter().flatten();
        items.filter_map(|item| Some((list.element(item).ok()?, item))).collect()
    }
    let is_empty = |side: Option<&Value>| side.and_then(Value::as_array).is_none_or(Vec::is_empty);
    if is_empty(old) && is_empty(new) {
        return new.or(old).cloned();
    }
    let (before, after) = (known(old, list), known(new, list));
    let (in_before, in_after) = (places(&before), places(&after));
    // With duplicate items, it is ambiguous which one is being changed.
    let old_of = |element: &Element| match in_before.get(element) {
        Some((at, 1)) => Some(before[*at].1),
        _ => None,
    };
    let mut shared = after.iter().map(|(element, _)| element).filter(|e| in_before.contains_key(e)).peekable();
    let mut merged = Vec::with_capacity(before.len().max(after.len()));
    let (mut left, mut right) = (0, 0);
    loop {
        match (before.get(left), after.get(right)) {
            (None, None) => break,
            (Some((one, _)), Some((other, item))) if one == other => {
                merged.extend(merge(list.of, old_of(one), Some(item)));
                shared.next();
                (left, right) = (left + 1, right + 1);
            }
            // This item has moved, and another comes next.
            (Some((one, _)), Some(_))
                if in_after.contains_key(one) && shared.peek().is_some_and(|next| *next != one) =>
            {
                left += 1
            }
            (Some((one, item)), _) if !in_after.contains_key(one) => {
                merged.extend(merge(list.of, Some(item), None));
                left += 1;
            }
            (one, other) => {
                let is_done = |(one, _): &(Element, _)| in_after.get(one).is_some_and(|(at, _)| *at < right);
                left += usize::from(one.is_some_and(is_done));
                if let Some((element, item)) = other {
                    merged.extend(merge(list.of, old_of(element), Some(item)));
                    shared.next_if_eq(&element);
                    right += 1;
                }
            }
        }
    }
    (!merged.is_empty()).then_some(Value::Array(merged))
}

/// Removes fields from a value. A list or map that loses everything becomes null.
pub(super) fn without(ty: Typed<'_>, value: &Value, gone: &Set) -> Value {
    if gone.is_empty() {
        return value.clone();
    }
    match (ty.form(), value) {
        (Form::Fields, Value::Object(fields)) => {
            let mut left = Map::new();
            for (name, value) in fields {
                let element = Element::field(name);
                if gone.members.contains(&element) {
                    continue;
                }
                let value = match (gone.children.get(&element), ty.child(name)) {
                    (Some(below), Some(child)) => without(child, value, below),
                    _ => value.clone(),
                };
                left.insert(name.clone(), value);
            }
            if left.is_empty() { Value::Null } else { Value::Object(left) }
        }
        (Form::Items(list), Value::Array(items)) => {
            let mut left = Vec::new();
            for item in items {
                let element = list.element(item).ok();
                if element.as_ref().is_some_and(|element| gone.members.contains(element)) {
                    continue;
                }
                let below = element.and_then(|element| gone.children.get(&element));
                left.push(below.map_or_else(|| item.clone(), |below| without(list.of, item, below)));
            }
            if left.is_empty() { Value::Null } else { Value::Array(left) }
        }
        (Form::Whole, Value::Object(_) | Value::Array(_)) => Value::Null,
        _ => value.clone(),
    }
}

/// Adds every parent field to the set, since owning a part retains the enclosing object.
pub(super) fn with_fields(ty: Typed<'_>, set: &Set) -> Set {
    let mut out = Set { members: set.members.clone(), ..Set::default() };
    for (element, below) in &set.children {
        let child = match element {
            Element::Field(name) => {
                if ty.declares(name) {
                    out.members.insert(element.clone());
                }
                ty.child(name)
            }
            _ => ty.item(),
        };
        let below = child.map_or_else(|| below.clone(), |child| with_fields(child, below));
        out.children.insert(element.clone(), below);
    }
    out
}
