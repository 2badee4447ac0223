//! The components that a run starts.

use std::collections::BTreeSet;

use trireme_cluster::{COMPONENTS, Scope, Spec};

/// The components that a run starts.
pub struct Selection {
    components: BTreeSet<&'static str>,
    /// Whether there was no `--only`.
    pub is_complete: bool,
}

impl Selection {
    /// The components in `only`, or all if it is empty, unless the specification disables them.
    pub fn new(only: &[String], spec: &Spec) -> Self {
        let is_wanted = |component: &str| {
            only.is_empty()
                || only.iter().any(|name| name == component || name == "kubelet" && component == "containerd")
        };
        let names = COMPONENTS.iter().map(|component| component.name);
        let components = names.filter(|name| is_wanted(name) && !spec.is_disabled(name)).collect();
        Self { components, is_complete: only.is_empty() }
    }

    /// Whether the component is selected.
    pub fn has(&self, component: &str) -> bool {
        self.components.contains(component)
    }

    /// Whether a component of a node starts.
    pub fn is_any_on_node(&self) -> bool {
        COMPONENTS.iter().any(|component| component.scope == Scope::Node && self.has(component.name))
    }

    /// Whether these are all the selected components.
    pub(super) fn is_only(&self, component: &str) -> bool {
        self.components.iter().eq([&component])
    }
}

/// A selection as in `--only`, for tests.
#[cfg(test)]
pub(super) fn only(components: &str, spec: &Spec) -> Selection {
    Selection::new(&Vec::from_iter(components.split_terminator(',').map(str::to_owned)), spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubelet_implies_containerd() {
        assert_eq!(only("kubelet,dns", &Spec::default()).components, ["containerd", "kubelet", "dns"].into());
        assert_eq!(only("containerd", &Spec::default()).components, ["containerd"].into());
    }
}
