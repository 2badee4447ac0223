//! The validations that upstream generates from tags on its types (`api/validate`). Their messages differ from the
//! handwritten ones.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::{IMMUTABLE, JsonField, semantic_eq};

const MAX_DRIVER_LEN: usize = 63;

/// The field must be unchanged. Its value is not shown.
pub(crate) fn validate_immutable(new: &JsonField<'_>, old: &JsonField<'_>, key: &str, errors: &mut ErrorList) {
    if !semantic_eq(&new.value[key], &old.value[key]) {
        errors.push(field::invalid(&new.path.child(key), &(), IMMUTABLE));
    }
}

/// The field must be a driver name: a short, case-insensitive subdomain.
pub(crate) fn validate_driver_name(parent: &JsonField<'_>, key: &str, errors: &mut ErrorList) {
    if !parent.required(key, errors) {
        return;
    }
    let name = parent.str(key);
    if name.chars().count() > MAX_DRIVER_LEN {
        let detail = format!("may not be more than {MAX_DRIVER_LEN} characters");
        errors.push(field::Error { detail, ..field::too_long(&parent.path.child(key), MAX_DRIVER_LEN) });
    }
    for message in names::is_long_name(&name.to_ascii_lowercase()) {
        let caseless =
            message.replace("a lowercase", "an").replace("lower case ", "").replace("'example.com'", "'Example.com'");
        parent.invalid(key, caseless, errors);
    }
}

/// Exactly one of the `members` must be set.
pub(crate) fn validate_union(parent: &JsonField<'_>, members: &[&str], errors: &mut ErrorList) {
    let present: Vec<&str> = members.iter().copied().filter(|member| parent.has(member)).collect();
    let (bad_value, quantifier) = match present.len() {
        0 => (String::new(), "one"),
        1 => return,
        _ => (format!("{{{}}}", present.join(", ")), "exactly one"),
    };
    errors.push(field::invalid(
        &parent.path,
        &bad_value,
        format!("must specify {quantifier} of: `{}`", members.join("`, `")),
    ));
}

/// Validates an extended resource name such as `example.com/gpu`.
pub(crate) fn validate_extended_resource_name(name: &str) -> Vec<String> {
    let rules = [
        (!name.contains('/'), "a name must be a domain-prefixed path, such as 'example.com/my-prop'"),
        (name.contains("kubernetes.io/"), r#"must not have "kubernetes.io/" domain"#),
        (name.starts_with("requests."), r#"must not have "requests." prefix"#),
    ];
    let violations = rules.into_iter().filter(|(is_violated, _)| *is_violated).map(|(_, message)| message.to_owned());
    violations.chain(names::is_qualified_name(&format!("requests.{name}"))).collect()
}
