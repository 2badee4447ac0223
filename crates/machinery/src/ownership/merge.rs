//! Lists a value's field paths, merges two values, and removes paths from one.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

use super::set::{Element, Set};
use super::typed::{AssociativeList, Granularity, TypeRef};

/// The paths of a value's fields, down to its atomic values.
pub(super) fn field_set(ty: TypeRef<'_>, value: &Value) -> Set {
    let mut set = Set::default();
    match (ty.granularity(), value) {
        (Granularity::Fields, Value::Object(fields)) => {
            for (name, value) in fields {
                let Some(child) = ty.child(name) else { continue };
                let is_empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
                let is_leaf = is_leaf(child, value) || is_empty || !ty.has_field(name);
                set.insert_element(Element::field(name), is_leaf, field_set(child, value));
            }
        }
        (Granularity::Items(list), Value::Array(items)) => {
            for (element, items) in group_by_identity(items, list) {
                let subtree = match items.as_slice() {
                    [item] => field_set(list.item_type, item),
                    // Duplicate items are treated as one.
                    _ => Set::default(),
                };
                set.insert_element(element, true, subtree);
            }
        }
        _ => {}
    }
    set
}

/// Whether nothing inside a value can be owned separately.
fn is_leaf(ty: TypeRef<'_>, value: &Value) -> bool {
    match ty.granularity() {
        Granularity::Atomic => true,
        Granularity::Fields => !value.is_object(),
        Granularity::Items(_) => !value.is_array(),
    }
}

/// Groups a list's items by identity. Items without one are skipped.
pub(super) fn group_by_identity<'v>(
    items: &'v [Value],
    list: AssociativeList<'_>,
) -> BTreeMap<Element, Vec<&'v Value>> {
    let mut grouped: BTreeMap<Element, Vec<&Value>> = BTreeMap::new();
    for item in items {
        if let Ok(element) = list.element(item) {
            grouped.entry(element).or_default().push(item);
        }
    }
    grouped
}

/// Merges `new` into `old`. Returns `None` if nothing is left.
pub(super) fn merge(ty: TypeRef<'_>, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
    match ty.granularity() {
        Granularity::Atomic => new.or(old).cloned(),
        // A non-map replaces a map. Null, like an empty map, leaves its contents unchanged.
        Granularity::Fields if new.is_some_and(|new| !new.is_object() && !new.is_null()) => new.cloned(),
        Granularity::Fields => merge_fields(ty, old, new),
        Granularity::Items(list) => merge_items(list, old, new),
    }
}

fn merge_fields(ty: TypeRef<'_>, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
    let empty = Map::new();
    let (before, after) = (old.and_then(Value::as_object), new.and_then(Value::as_object));
    let (before, after) = (before.unwrap_or(&empty), after.unwrap_or(&empty));
    if before.is_empty() && after.is_empty() {
        return new.or(old).cloned();
    }
    let mut merged = Map::new();
    let only_old = before.keys().filter(|name| !after.contains_key(*name));
    for name in after.keys().chain(only_old) {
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
fn positions<'e>(items: &'e [(Element, &Value)]) -> HashMap<&'e Element, (usize, usize)> {
    let mut positions = HashMap::with_capacity(items.len());
    for (at, (element, _)) in items.iter().enumerate() {
        positions.entry(element).or_insert((at, 0)).1 += 1;
    }
    positions
}

/// Items keep the order of `new`. Those only in `old` keep their positions relative to the others.
fn merge_items(list: AssociativeList<'_>, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
    fn identified<'v>(side: Option<&'v Value>, list: AssociativeList<'_>) -> Vec<(Element, &'v Value)> {
        let items = side.and_then(Value::as_array).into_iter().flatten();
        items.filter_map(|item| Some((list.element(item).ok()?, item))).collect()
    }
    let is_empty = |side: Option<&Value>| side.and_then(Value::as_array).is_none_or(Vec::is_empty);
    if is_empty(old) && is_empty(new) {
        return new.or(old).cloned();
    }
    let (before, after) = (identified(old, list), identified(new, list));
    let (in_before, in_after) = (positions(&before), positions(&after));
    // With duplicate items, it is ambiguous which one is being changed.
    let old_item = |element: &Element| match in_before.get(element) {
        Some((at, 1)) => Some(before[*at].1),
        _ => None,
    };
    let mut shared = after.iter().map(|(element, _)| element).filter(|e| in_before.contains_key(e)).peekable();
    let mut merged = Vec::with_capacity(before.len().max(after.len()));
    let (mut old_index, mut new_index) = (0, 0);
    loop {
        match (before.get(old_index), after.get(new_index)) {
            (None, None) => break,
            (Some((old_element, _)), Some((new_element, item))) if old_element == new_element => {
                merged.extend(merge(list.item_type, old_item(old_element), Some(item)));
                shared.next();
                (old_index, new_index) = (old_index + 1, new_index + 1);
            }
            // This item has moved, and another comes next.
            (Some((old_element, _)), Some(_))
                if in_after.contains_key(old_element) && shared.peek().is_some_and(|next| *next != old_element) =>
            {
                old_index += 1
            }
            (Some((old_element, item)), _) if !in_after.contains_key(old_element) => {
                merged.extend(merge(list.item_type, Some(item), None));
                old_index += 1;
            }
            (old_entry, new_entry) => {
                let is_done =
                    |(old_element, _): &(Element, _)| in_after.get(old_element).is_some_and(|(at, _)| *at < new_index);
                old_index += usize::from(old_entry.is_some_and(is_done));
                if let Some((element, item)) = new_entry {
                    merged.extend(merge(list.item_type, old_item(element), Some(item)));
                    shared.next_if_eq(&element);
                    new_index += 1;
                }
            }
        }
    }
    (!merged.is_empty()).then_some(Value::Array(merged))
}

/// Removes fields from a value. A list or map that loses everything becomes null.
pub(super) fn remove_fields(ty: TypeRef<'_>, value: &Value, removed: &Set) -> Value {
    if removed.is_empty() {
        return value.clone();
    }
    match (ty.granularity(), value) {
        (Granularity::Fields, Value::Object(fields)) => {
            let mut remaining = Map::new();
            for (name, value) in fields {
                let element = Element::field(name);
                if removed.members.contains(&element) {
                    continue;
                }
                let value = match (removed.children.get(&element), ty.child(name)) {
                    (Some(subtree), Some(child)) => remove_fields(child, value, subtree),
                    _ => value.clone(),
                };
                remaining.insert(name.clone(), value);
            }
            if remaining.is_empty() { Value::Null } else { Value::Object(remaining) }
        }
        (Granularity::Items(list), Value::Array(items)) => {
            let mut remaining = Vec::new();
            for item in items {
                let element = list.element(item).ok();
                if element.as_ref().is_some_and(|element| removed.members.contains(element)) {
                    continue;
                }
                let subtree = element.and_then(|element| removed.children.get(&element));
                remaining
                    .push(subtree.map_or_else(|| item.clone(), |subtree| remove_fields(list.item_type, item, subtree)));
            }
            if remaining.is_empty() { Value::Null } else { Value::Array(remaining) }
        }
        (Granularity::Atomic, Value::Object(_) | Value::Array(_)) => Value::Null,
        _ => value.clone(),
    }
}

/// Adds every parent field to the set, since owning a part retains the enclosing object.
pub(super) fn with_parent_fields(ty: TypeRef<'_>, set: &Set) -> Set {
    let mut out = Set { members: set.members.clone(), ..Set::default() };
    for (element, subtree) in &set.children {
        let child = match element {
            Element::Field(name) => {
                if ty.has_field(name) {
                    out.members.insert(element.clone());
                }
                ty.child(name)
            }
            _ => ty.item(),
        };
        let subtree = child.map_or_else(|| subtree.clone(), |child| with_parent_fields(child, subtree));
        out.children.insert(element.clone(), subtree);
    }
    out
}
