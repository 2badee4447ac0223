//! The declarative properties of a kind.

use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::disabled::Disabled;
use crate::empties::EmptyFields;
use crate::ip;

/// The name suffix reserved for admission configurations loaded from files.
const STATIC_SUFFIX: &str = ".static.k8s.io";
const RESERVED_NAME_MESSAGE: &str = "names ending with \".static.k8s.io\" are reserved for static manifest-based configurations and cannot be \
                        managed via the API";

/// What happens to dependents when a client specifies no propagation policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// They are deleted after their owner.
    Background,
    /// They are orphaned.
    Orphan,
    /// The garbage collector ignores the kind, so deletion never waits for it, whatever the client specifies.
    Unsupported,
}

/// A kind's naming rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// A DNS subdomain (most kinds).
    Subdomain,
    /// A DNS subdomain, where upstream validates it declaratively.
    DeclaredSubdomain,
    /// A DNS subdomain, except for names reserved for admission configurations loaded from files.
    Configuration,
    /// A DNS label.
    Label,
    /// Any valid path segment (RBAC, events).
    PathSegment,
    /// An IP address in canonical form.
    IpAddress,
    /// No generic rule: the kind's own validation checks the name.
    OfKind,
}

/// A kind's declarative properties. The defaults suit most kinds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// `metadata.generation` counts changes of the spec.
    pub generation: bool,
    /// A new object's status is emptied.
    pub empties_status: bool,
    /// An update of the main resource preserves the old status.
    pub keeps_status: bool,
    /// An update of the main resource preserves the old spec.
    pub keeps_spec: bool,
    /// Whether an update may omit the resourceVersion.
    pub unconditional_update: bool,
    /// Whether a PUT of an absent object creates it.
    pub create_on_update: bool,
    /// What happens to dependents when a client specifies no propagation policy.
    pub propagation: Propagation,
    /// The naming rule.
    pub names: NameRule,
    /// The warning for a delete without a propagation policy.
    pub propagation_warning: Option<&'static str>,
    /// The first delete only marks the object, so that its contents can be removed: see
    /// [`Hooks::prepare_termination`](crate::Hooks::prepare_termination).
    pub terminates: bool,
    /// A delete returns the object instead of a Status.
    pub returns_deleted: bool,
    /// The status tracks usage (quota accounting). The API server writes it under its own identity, whichever user made
    /// the request.
    pub tracks_usage: bool,
    /// Only the standard finalizers may lack a domain.
    pub standard_finalizers: bool,
    /// Fields that are dropped when an object is written.
    pub disabled: Disabled,
    /// The lists and maps for which an empty value is distinct from an unset (nil) one.
    pub empty_fields: EmptyFields,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            generation: false,
            empties_status: false,
            keeps_status: false,
            keeps_spec: false,
            unconditional_update: true,
            create_on_update: false,
            propagation: Propagation::Background,
            names: NameRule::Subdomain,
            propagation_warning: None,
            terminates: false,
            returns_deleted: false,
            tracks_usage: false,
            standard_finalizers: false,
            disabled: Disabled::default(),
            empty_fields: EmptyFields::default(),
        }
    }
}

impl NameRule {
    /// Validates a name. With `prefix` it is a generateName, to which a suffix will be appended.
    pub fn check(self, name: &str, prefix: bool) -> Vec<String> {
        // The generated suffix starts and ends like a name, so a trailing dash in the prefix is allowed.
        let masked = if prefix { names::mask_trailing_dash(name) } else { name.to_owned() };
        match self {
            Self::DeclaredSubdomain if !prefix => names::is_long_name(name),
            Self::Subdomain | Self::DeclaredSubdomain => names::is_dns1123_subdomain(&masked),
            Self::Configuration => {
                let reserved = (!prefix && name.ends_with(STATIC_SUFFIX)).then(|| RESERVED_NAME_MESSAGE.to_owned());
                names::is_dns1123_subdomain(&masked).into_iter().chain(reserved).collect()
            }
            Self::Label => names::is_dns1123_label(&masked),
            Self::PathSegment if prefix => {
                names::is_path_segment(name).into_iter().filter(|m| !m.starts_with("may not be")).collect()
            }
            Self::PathSegment => names::is_path_segment(name),
            Self::OfKind => Vec::new(),
            Self::IpAddress => {
                ip::validate_canonical_address(&Path::nil(), name).into_iter().map(|e| e.detail).collect()
            }
        }
    }

    /// The warning for an update of an object whose name predates the rule that now rejects it.
    pub(crate) fn warning(self, name: &str) -> Option<String> {
        (self == Self::Configuration && name.ends_with(STATIC_SUFFIX))
            .then(|| format!("metadata.name: {RESERVED_NAME_MESSAGE}"))
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use crate::{Context, Registry};

    /// Follows upstream's `ValidateStaticSuffix` and `WarningsForStaticSuffix`, which all kinds of the group use.
    #[test]
    fn admission_configurations_reject_static_suffix() {
        let kinds = Registry::builtin().iter().filter(|kind| kind.group == "admissionregistration.k8s.io");
        let expected = "metadata.name: Invalid value: \"a.static.k8s.io\": names ending with \".static.k8s.io\" are reserved for \
                   static manifest-based configurations and cannot be managed via the API";
        for (kind, (name, is_static)) in
            kinds.flat_map(|kind| [("a.static.k8s.io", true), ("static.k8s.io", false)].map(|name| (kind, name)))
        {
            let object = json!({"metadata": {"name": name}});
            let context = Context::internal(Timestamp::UNIX_EPOCH);
            let errors = kind.validate_create(&object, &context);
            assert_eq!(
                errors.iter().any(|error| error.to_string() == expected),
                is_static,
                "{} {errors:?}",
                kind.plural
            );
            // An existing object with such a name can still be updated.
            let warning = is_static.then(|| expected.replace("Invalid value: \"a.static.k8s.io\": ", ""));
            assert_eq!(kind.warnings(&object, Some(&object), &context), Vec::from_iter(warning), "{}", kind.plural);
            assert!(kind.warnings(&object, None, &context).is_empty(), "{}", kind.plural);
        }
    }
}
