//! Computes a definition's accepted names and conditions, with the reasons and messages of upstream's naming and
//! establishing controllers.

use serde_json::Value;
use trireme_machinery::go::quote;
use trireme_machinery::{conditions, field, meta, tree};

use super::{approval, ca_bundle, is_established};

const RESOURCE_NAME_KEYS: &[&str] = &["plural", "singular", "shortNames"];
const KIND_NAME_KEYS: &[&str] = &["kind", "listKind"];
/// Each of a definition's names, the names that it can conflict with, and the reason for a conflict.
const NAMES: [(&str, &[&str], &str); 5] = [
    ("plural", RESOURCE_NAME_KEYS, "PluralConflict"),
    ("singular", RESOURCE_NAME_KEYS, "SingularConflict"),
    ("shortNames", RESOURCE_NAME_KEYS, "ShortNamesConflict"),
    ("kind", KIND_NAME_KEYS, "KindConflict"),
    ("listKind", KIND_NAME_KEYS, "ListKindConflict"),
];

/// Updates a definition's status, given `all` definitions. An established definition stays established.
pub fn compute_status(definition: &mut Value, all: &[Value], now: &str) {
    let conflict = accept_names(definition, all);
    match &conflict {
        Some((reason, message)) => conditions::set(definition, "NamesAccepted", false, reason, message, now),
        None => conditions::set(definition, "NamesAccepted", true, "NoConflicts", "no conflicts found", now),
    }
    if !is_established(definition) {
        let (established, reason, message) = if conflict.is_some() {
            (false, "NotAccepted", "not all names are accepted")
        } else if ca_bundle::validate(definition).is_some() {
            (false, "InvalidCABundle", "The conversion webhook CABundle is invalid")
        } else {
            (true, "InitialNamesAccepted", "the initial names have been accepted")
        };
        conditions::set(definition, "Established", established, reason, message, now);
    }
    approval::set_condition(definition, now);
}

/// Accepts each of a definition's names that is free in its group. Returns the reason and message of the last conflict.
fn accept_names(definition: &mut Value, all: &[Value]) -> Option<(&'static str, String)> {
    let is_peer = |other: &&Value| {
        other["spec"]["group"] == definition["spec"]["group"] && meta::name(other) != meta::name(definition)
    };
    let peers: Vec<&Value> = all.iter().filter(is_peer).map(|other| &other["status"]["acceptedNames"]).collect();
    let (requested, current) = (&definition["spec"]["names"], &definition["status"]["acceptedNames"]);
    let (mut accepted, mut conflict) = (requested.clone(), None);
    for (key, competing, reason) in NAMES {
        let is_in_use = |name: &&str| {
            let has = |names: &Value, key: &str| name_list(&names[key]).any(|existing| existing == *name);
            !has(current, key) && peers.iter().any(|peer| competing.iter().any(|key| has(peer, key)))
        };
        let in_use = name_list(&requested[key]).filter(is_in_use);
        let conflicts: Vec<String> = in_use.map(|name| format!("{} is already in use", quote(name))).collect();
        if !conflicts.is_empty() {
            conflict = Some((reason, field::aggregate(&conflicts)));
            match current.get(key) {
                Some(name) => tree::set(&mut accepted, &[key], name.clone()),
                None => _ = tree::remove(&mut accepted, &[key]),
            }
        }
    }
    tree::set(definition, &["status", "acceptedNames"], accepted);
    conflict
}

/// A single name, or the names in a list.
fn name_list(names: &Value) -> impl Iterator<Item = &str> {
    tree::items(names).chain([names]).filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn definition(name: &str, names: &Value) -> Value {
        json!({"metadata": {"name": name}, "spec": {"group": "example.com", "names": names}})
    }

    fn condition_of<'a>(definition: &'a Value, ty: &str) -> [&'a str; 3] {
        ["status", "reason", "message"].map(|key| tree::text(conditions::find(definition, ty).unwrap(), &[key]))
    }

    #[test]
    fn names_are_accepted_individually() {
        let mut all = [definition("first", &json!({"plural": "a", "shortNames": ["b"], "kind": "A"}))];
        compute_status(&mut all[0], &[], "t1");
        for (key, name, reason, message) in [
            ("plural", json!("b"), "PluralConflict", r#""b" is already in use"#),
            ("singular", json!("a"), "SingularConflict", r#""a" is already in use"#),
            (
                "shortNames",
                json!(["a", "b", "c"]),
                "ShortNamesConflict",
                r#"["a" is already in use, "b" is already in use]"#,
            ),
            ("kind", json!("A"), "KindConflict", r#""A" is already in use"#),
            ("listKind", json!("A"), "ListKindConflict", r#""A" is already in use"#),
        ] {
            let mut names = json!({"plural": "xs", "singular": "x", "kind": "X", "categories": ["a"]});
            names[key] = name;
            let mut second = definition("second", &names);
            compute_status(&mut second, &all, "t2");
            assert_eq!(condition_of(&second, "NamesAccepted"), ["False", reason, message]);
            assert_eq!(condition_of(&second, "Established"), ["False", "NotAccepted", "not all names are accepted"]);
            tree::remove(&mut names, &[key]);
            assert_eq!(second["status"]["acceptedNames"], names);
            let before = second.clone();
            compute_status(&mut second, &all, "t3");
            assert_eq!(second, before, "unchanged conditions must not be rewritten");
        }
    }

    #[test]
    fn invalid_ca_bundle_prevents_establishing() {
        let mut crd = definition("a", &json!({"plural": "a"}));
        crd["spec"]["conversion"] = json!({"webhook": {"clientConfig": {"caBundle": "Cg=="}}});
        compute_status(&mut crd, &[], "t1");
        assert_eq!(condition_of(&crd, "Established")[..2], ["False", "InvalidCABundle"]);
    }

    #[test]
    fn a_protected_group_reports_its_approval() {
        for (text, condition) in [
            ("https://a.example/1", ["True", "ApprovedAnnotation", "approved in https://a.example/1"]),
            ("unapproved, a test", ["False", "UnapprovedAnnotation", r#"not approved: "unapproved, a test""#]),
        ] {
            let metadata = json!({"annotations": {"api-approved.kubernetes.io": text}});
            let mut definition = json!({"metadata": metadata, "spec": {"group": "a.k8s.io", "names": {}}});
            compute_status(&mut definition, &[], "t1");
            assert_eq!(condition_of(&definition, "KubernetesAPIApprovalPolicyConformant"), condition);
        }
    }
}
