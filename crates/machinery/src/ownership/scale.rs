//! Maps ownership of an object's replicas to its Scale and back (apimachinery, `ScaleHandler`).
//!
//! `replicas` returns the path of the replicas field in an `apiVersion`, if that version has one.

use serde_json::Value;

use super::managers::{self, Manager};
use super::set::Set;
use crate::meta;

/// Copies the managers of an object's replicas to its Scale.
pub fn to_subresource(object: &Value, scale: &mut Value, replicas: impl Fn(&str) -> Set) {
    let mut owners = managers::of(object);
    owners.retain(|manager| owns(manager, &replicas(&manager.api_version)));
    for owner in &mut owners {
        owner.api_version = meta::api_version(scale).to_owned();
        owner.fields = in_scale().into();
    }
    managers::write(scale, owners);
}

/// Makes the managers of a Scale's replicas the only owners of the object's replicas.
pub fn to_parent(scale: &Value, object: &mut Value, replicas: impl Fn(&str) -> Set) {
    let mut owners = managers::of(scale);
    owners.retain(|manager| owns(manager, &in_scale()));
    let mut all = managers::read(managers::take(object)).unwrap_or_default();
    for manager in &mut all {
        let replicas = replicas(&manager.api_version);
        match owners.iter().position(|owner| is_same(owner, manager)) {
            Some(at) if owns(manager, &replicas) => _ = owners.remove(at),
            _ => manager.fields.remove(&replicas),
        }
    }
    let api_version = meta::api_version(object);
    all.extend(owners.into_iter().map(|owner| Manager {
        api_version: api_version.to_owned(),
        fields: replicas(api_version).into(),
        // Upstream records no time.
        time: String::new(),
        ..owner
    }));
    managers::write(object, all);
}

fn in_scale() -> Set {
    Set::of(&[&["spec", "replicas"]])
}

fn owns(manager: &Manager, field: &Set) -> bool {
    !manager.fields.intersection(field).is_empty()
}

fn is_same(one: &Manager, other: &Manager) -> bool {
    one.name == other.name && one.operation == other.operation && one.subresource == other.subresource
}
