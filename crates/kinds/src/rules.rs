//! The declarative properties of a kind.

use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::disabled::Disabled;
use crate::empties::Told;
use crate::ip;

/// How the names of configurations of admission end that come from files.
const STATIC: &str = ".static.k8s.io";
const RESERVED: &str = "names ending with \".static.k8s.io\" are reserved for static manifest-based configurations and cannot be \
                        managed via the API";

/// What happens to dependents when a client names no propagation policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// They are deleted after their owner.
    Background,
    /// They lose their owner and stay.
    Orphan,
    /// The garbage collector does not look at the kind, so nothing waits for it, whatever a client names.
    Unsupported,
}

/// Which names a kind takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// A DNS subdomain (most kinds).
    Subdomain,
    /// The same where upstream's types declare it.
    DeclaredSubdomain,
    /// A DNS subdomain, but none that is kept for configurations of admission that come from files.
    Configuration,
    /// A DNS label.
    Label,
    /// Anything that can stand in a path (RBAC, events).
    PathSegment,
    /// An IP address, written as it always is.
    IpAddress,
    /// What the kind's own validation says.
    OfKind,
}

/// What a kind states about itself that needs no code. The defaults are what most kinds do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// `metadata.generation` counts changes of the spec.
    pub generation: bool,
    /// A new object's status is emptied.
    pub empties_status: bool,
    /// An update of the object keeps the old status.
    pub keeps_status: bool,
    /// It keeps the old spec as well.
    pub keeps_spec: bool,
    /// Whether an update may come without a resourceVersion.
    pub unconditional_update: bool,
    /// Whether a PUT of an absent object creates it.
    pub create_on_update: bool,
    /// What happens to dependents when a client names no propagation policy.
    pub propagation: Propagation,
    /// Which names it takes.
    pub names: NameRule,
    /// What a client is warned of that deletes and names no propagation policy.
    pub propagation_warning: Option<&'static str>,
    /// The first deletion only marks an object, for what is in it to be removed: see
    /// [`Hooks::prepare_termination`](crate::Hooks::prepare_termination).
    pub terminates: bool,
    /// A deletion answers with the object, not with a Status.
    pub returns_deleted: bool,
    /// The status keeps account of what requests use up. The API server writes that in its own name, whoever asks.
    pub keeps_account: bool,
    /// Finalizers without a domain are Kubernetes' own only.
    pub standard_finalizers: bool,
    /// Fields that are dropped when an object is written.
    pub disabled: Disabled,
    /// Lists and maps that are told from none even where they are empty.
    pub told: Told,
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
            keeps_account: false,
            standard_finalizers: false,
            disabled: Disabled::default(),
            told: Told::default(),
        }
    }
}

impl NameRule {
    /// What is wrong with a name; with `prefix` it is a generateName, which something is appended to.
    pub fn check(self, name: &str, prefix: bool) -> Vec<String> {
        // What is appended to a prefix starts and ends like a name, so a dash at its end does not count.
        let masked = if prefix { names::mask_trailing_dash(name) } else { name.to_owned() };
        match self {
            Self::DeclaredSubdomain if !prefix => names::is_long_name(name),
            Self::Subdomain | Self::DeclaredSubdomain => names::is_dns1123_subdomain(&masked),
            Self::Configuration => {
                let reserved = (!prefix && name.ends_with(STATIC)).then(|| RESERVED.to_owned());
                names::is_dns1123_subdomain(&masked).into_iter().chain(reserved).collect()
            }
            Self::Label => names::is_dns1123_label(&masked),
            Self::PathSegment if prefix => {
                names::is_path_segment(name).into_iter().filter(|m| !m.starts_with("may not be")).collect()
            }
            Self::PathSegment => names::is_path_segment(name),
            Self::OfKind => Vec::new(),
            Self::IpAddress => ip::canonical_address(&Path::nil(), name).into_iter().map(|e| e.detail).collect(),
        }
    }

    /// What those are warned of who update an object that got its name before it was refused.
    pub(crate) fn warning(self, name: &str) -> Option<String> {
        (self == Self::Configuration && name.ends_with(STATIC)).then(|| format!("metadata.name: {RESERVED}"))
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use crate::{Context, Registry};

    /// By upstream's `ValidateStaticSuffix` and `WarningsForStaticSuffix`, which all kinds of the group ask.
    #[test]
    fn configurations_of_admission_leave_static_names_alone() {
        let kinds = Registry::builtin().iter().filter(|kind| kind.group == "admissionregistration.k8s.io");
        let why = "metadata.name: Invalid value: \"a.static.k8s.io\": names ending with \".static.k8s.io\" are reserved for \
                   static manifest-based configurations and cannot be managed via the API";
        for (kind, (name, is_static)) in
            kinds.flat_map(|kind| [("a.static.k8s.io", true), ("static.k8s.io", false)].map(|name| (kind, name)))
        {
            let object = json!({"metadata": {"name": name}});
            let context = Context::internal(Timestamp::UNIX_EPOCH);
            let errors = kind.validate_create(&object, &context);
            assert_eq!(errors.iter().any(|error| error.to_string() == why), is_static, "{} {errors:?}", kind.plural);
            // Who has one already may change it.
            let told = is_static.then(|| why.replace("Invalid value: \"a.static.k8s.io\": ", ""));
            assert_eq!(kind.warnings(&object, Some(&object), &context), Vec::from_iter(told), "{}", kind.plural);
            assert!(kind.warnings(&object, None, &context).is_empty(), "{}", kind.plural);
        }
    }
}
