//! What a fork could not copy from its source, as opposed to what does not exist there. No I/O.

use trireme_inspect::access::Resource;

#[derive(Default)]
pub(crate) struct Gaps {
    /// The resources that the caller may not list.
    pub(super) forbidden: Vec<Resource>,
    /// Those that could not be listed for another reason.
    pub(super) failed: Vec<(Resource, String)>,
    /// Those that the caller may list only in `own_namespace`.
    pub(super) partial: Vec<Resource>,
    pub(super) own_namespace: String,
}

impl Gaps {
    /// The resources of which nothing was copied.
    pub(super) fn unread(&self) -> impl Iterator<Item = &Resource> {
        self.forbidden.iter().chain(self.failed.iter().map(|(resource, _)| resource))
    }

    /// Whether nothing of a resource, such as `storageclasses.storage.k8s.io`, was copied.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        self.unread().any(|resource| resource.name() == name)
    }

    /// Whether the objects of some namespaces were not copied.
    pub(crate) fn lacks_some(&self, name: &str) -> bool {
        self.lacks(name) || self.partial.iter().any(|resource| resource.name() == name)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let list =
            |all: &[Resource]| (!all.is_empty()).then(|| Vec::from_iter(all.iter().map(Resource::name)).join(", "));
        let failed = self.failed.iter().map(|(resource, error)| format!("the fork lacks {}: {error}", resource.name()));
        let partial = list(&self.partial)
            .map(|names| format!("you may list these only in the namespace {}: {names}", self.own_namespace));
        let forbidden = list(&self.forbidden).map(|names| format!("the fork lacks what you may not list: {names}"));
        failed.chain(partial).chain(forbidden).collect()
    }
}
