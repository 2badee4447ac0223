//! A specification as a flat map. A field's name is its path, such as `api.address`, and a flag in `set` has a name such
//! as `set.kubelet.max-pods`. No I/O.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, ensure};
use serde_json::{Map, Value};
use trireme_cluster::{Setting, Spec};

/// Values by name. In a set of changes, null returns a field to its default.
pub(super) type Fields = BTreeMap<String, Value>;

const FLAG_PREFIX: &str = "set.";
/// The fields and sections that are the same on every machine of a control plane.
const SHARED: [&str; 12] = [
    "api.address",
    "api.names",
    "backup",
    "console",
    "controllers",
    "defaultStorageClass",
    "metricsServer",
    "network.loadBalancerPool",
    "network.proxyMode",
    "otlp",
    "recorder",
    "set",
];
/// The flags, of any service, that describe one machine.
const MACHINE_FLAGS: [&str; 8] = [
    "advertise-address",
    "bind-address",
    "data-dir",
    "hostname-override",
    "node-ip",
    "node-labels",
    "register-with-taints",
    "root-dir",
];

pub(super) fn is_shared(name: &str) -> bool {
    let is_within =
        |shared: &&str| name.strip_prefix(*shared).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    SHARED.iter().any(is_within) && !name.rsplit('.').next().is_some_and(|flag| MACHINE_FLAGS.contains(&flag))
}

/// The fields that have a value.
pub(super) fn of(spec: &Spec) -> anyhow::Result<Fields> {
    let mut fields = Fields::new();
    let mut pending = vec![(String::new(), serde_json::to_value(spec)?)];
    while let Some((name, value)) = pending.pop() {
        match value {
            Value::Object(section) => {
                pending.extend(section.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)))
            }
            Value::Null => {}
            _ if name == ".set" => {}
            value => drop(fields.insert(name[1..].to_owned(), value)),
        }
    }
    fields.extend(spec.set.iter().map(|setting| (name_of(setting), setting.value.clone().into())));
    Ok(fields)
}

fn name_of(setting: &Setting) -> String {
    format!("{FLAG_PREFIX}{}.{}", setting.service, setting.flag)
}

/// A field's value, or null.
pub(super) fn value<'a>(fields: &'a Fields, name: &str) -> &'a Value {
    fields.get(name).unwrap_or(&Value::Null)
}

/// The names, for a message.
pub(super) fn names(fields: &Fields) -> String {
    Vec::from_iter(fields.keys().map(String::as_str)).join(", ")
}

/// The changes that turn `from` into `to`.
pub(super) fn difference(from: &Fields, to: &Fields) -> Fields {
    let names = from.keys().chain(to.keys()).filter(|name| value(from, name) != value(to, name));
    names.map(|name| (name.clone(), value(to, name).clone())).collect()
}

/// Interprets a user's changes. A list is comma-separated. Errors quote no value, which may be a secret.
pub(super) fn parse_changes(spec: &Spec, set: &BTreeMap<String, String>, unset: &[String]) -> anyhow::Result<Fields> {
    let current = of(spec)?;
    let mut changes = Fields::new();
    for name in unset {
        let is_set = current.keys().any(|key| key == name || name != "set" && key.starts_with(&format!("{name}.")));
        ensure!(is_set, "{name} is not set; `trireme config view` shows the fields that are");
        changes.insert(name.clone(), Value::Null);
    }
    for (name, text) in set {
        ensure!(name != "set", "name the flag too, as in set.kubelet.max-pods=50");
        ensure!(!name.ends_with(".claim-duration"), "{name}: the flag is now named lease-duration");
        let string = Value::from(text.as_str());
        let parsed = match serde_json::from_str(text) {
            _ if name.starts_with(FLAG_PREFIX) => string,
            Ok(list @ Value::Array(_)) => list,
            _ if value(&current, name).is_array() => text.split_terminator(',').collect(),
            // A zone may be named 1.
            _ if apply(spec, &[(name.clone(), string.clone())].into()).is_ok() => string,
            Ok(scalar @ (Value::Bool(_) | Value::Number(_))) => scalar,
            _ => string,
        };
        changes.insert(name.clone(), parsed);
    }
    Ok(changes)
}

/// The specification with these changes.
pub(super) fn apply(spec: &Spec, changes: &Fields) -> anyhow::Result<Spec> {
    let mut spec = spec.clone();
    for (name, value) in changes {
        let Some(flag) = name.strip_prefix(FLAG_PREFIX) else { continue };
        let setting = format!("{flag}={}", value.as_str().unwrap_or_default());
        let setting: Setting = setting.parse().map_err(|_| anyhow!("{name}: expected set.SERVICE.FLAG"))?;
        spec.set.retain(|other| name_of(other) != name_of(&setting));
        spec.set.extend((!value.is_null()).then_some(setting));
    }
    let mut document = serde_json::to_value(spec)?;
    for (name, value) in changes.iter().filter(|(name, _)| !name.starts_with(FLAG_PREFIX)) {
        let path = Vec::from_iter(name.split('.'));
        edit(&mut document, &path, value).with_context(|| format!("{name}: there is no such field"))?;
    }
    // The line of a generated document means nothing to the user.
    let without_line = |error: anyhow::Error| anyhow!("{}", format!("{error:#}").trim_start_matches("line 1: "));
    Spec::parse(&document.to_string()).map_err(without_line)
}

/// Sets or removes the value at `path`, and removes the sections that become empty. Fails if the path leads through a value.
fn edit(section: &mut Value, path: &[&str], value: &Value) -> Option<()> {
    let section = section.as_object_mut()?;
    let (key, rest) = path.split_first()?;
    let entry = section.entry(*key).or_insert_with(|| Map::new().into());
    match rest {
        [] => entry.clone_from(value),
        _ => edit(entry, rest, value)?,
    }
    if entry.is_null() || entry.as_object().is_some_and(Map::is_empty) {
        section.remove(*key);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::spec;

    fn configure(spec: &Spec, set: &[(&str, &str)], unset: &[&str]) -> Result<Spec, String> {
        let set = set.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
        let unset = Vec::from_iter(unset.iter().map(ToString::to_string));
        parse_changes(spec, &set, &unset)
            .and_then(|changes| apply(spec, &changes))
            .map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn one_field_changes_and_the_rest_stays() {
        let before = spec("controllers: 2, recorder: false, set: [kubelet.max-pods=50, dns.v=2]");
        let set = [("zone", "1"), ("console", "false"), ("api.names", "a.example,b"), ("set.kubelet.max-pods", "60")];
        let expected =
            "zone: '1', console: false, recorder: false, api: {names: [a.example, b]}, set: [kubelet.max-pods=60]";
        let after = configure(&before, &set, &["controllers", "set.dns.v"]).unwrap();
        assert_eq!(after, spec(expected));
        let back = apply(&after, &difference(&of(&after).unwrap(), &of(&before).unwrap())).unwrap();
        assert_eq!(of(&back).unwrap(), of(&before).unwrap());
    }

    #[test]
    fn an_error_names_the_field_and_quotes_no_value() {
        for name in ["controllers", "controlers", "api.address", "nodes.count", "set.kubelet", "network"] {
            let error = configure(&spec(""), &[(name, "s3cret")], &[]).unwrap_err();
            assert!(error.contains(name) && !error.contains("s3cret") && !error.contains("line"), "{error}");
        }
        assert!(configure(&spec(""), &[], &["otlp"]).unwrap_err().starts_with("otlp is not set"));
    }

    #[test]
    fn the_fields_of_one_machine_are_not_shared() {
        for name in ["api.address", "controllers", "set.kubelet.max-pods"] {
            assert!(is_shared(name), "{name}");
        }
        for name in ["zone", "nodes", "api.port", "images", "set.store.data-dir", "set.kubelet.node-ip", "settings"] {
            assert!(!is_shared(name), "{name}");
        }
    }
}
