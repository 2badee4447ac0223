//! Names of documents, operations and tags.

/// The key of a document in the index: `api/v1`, `apis/apps/v1`.
pub(super) fn document_key(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// Capitalizes a word, which turns a JSON field name into its Go name.
pub(super) fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_uppercase().collect::<String>() + chars.as_str()).unwrap_or_default()
}

/// The group as used in names: `core`, `apps`, `rbacAuthorization`.
pub(super) fn camel_case_group(group: &str) -> String {
    if group.is_empty() {
        return "core".to_owned();
    }
    let short = group.strip_suffix(".k8s.io").unwrap_or(group);
    let mut words = short.split('.');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| name + &capitalize(word))
}

/// The group in PascalCase: `RbacAuthorization`.
pub(super) fn pascal_case_group(group: &str) -> String {
    capitalize(&camel_case_group(group))
}

/// The group and version as used in operation IDs: `RbacAuthorizationV1`.
pub(super) fn operation_id_group_version(group: &str, version: &str) -> String {
    pascal_case_group(group) + &capitalize(version)
}

/// The tag of a group and version: `rbacAuthorization_v1`.
pub(super) fn tag(group: &str, version: &str) -> String {
    format!("{}_{version}", camel_case_group(group))
}

/// A subresource or a method as used in operation IDs: `Ephemeralcontainers`.
pub(super) fn operation_id_suffix(name: &str) -> String {
    capitalize(name)
}

/// A kind in a sentence: `a Pod`, `an Event`, `Endpoints`.
pub(super) fn with_article(kind: &str) -> String {
    if kind.ends_with('s') && !kind.ends_with("ss") {
        return kind.to_owned();
    }
    let vowel = kind.starts_with(['A', 'E', 'I', 'O', 'U', 'a', 'e', 'i', 'o', 'u']);
    format!("{} {kind}", if vowel { "an" } else { "a" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_upstream() {
        assert_eq!(operation_id_group_version("rbac.authorization.k8s.io", "v1"), "RbacAuthorizationV1");
        assert_eq!(operation_id_group_version("", "v1"), "CoreV1");
        assert_eq!(operation_id_group_version("flowcontrol.apiserver.k8s.io", "v1"), "FlowcontrolApiserverV1");
        assert_eq!(tag("apps", "v1"), "apps_v1");
        assert_eq!(
            ["Pod", "Event", "Endpoints", "Ingress"].map(with_article),
            ["a Pod", "an Event", "Endpoints", "an Ingress"]
        );
    }
}
