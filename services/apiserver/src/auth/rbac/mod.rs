//! The RBAC authorizer.

mod coverage;
mod index;
mod rule;

use std::sync::Arc;

use trireme_kinds::{Kind, Registry};

pub(crate) use coverage::check_covers;
pub(crate) use index::{Index, RoleRef};
pub(crate) use rule::{PolicyRule, matches_url};

use super::attributes::{Attributes, Decision};
use crate::types::{Derived, Reader, UserInfo};

/// The API group of roles and bindings.
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";

/// Authorizes from the roles and bindings in the watch cache, through an index that is replaced when they change.
pub(crate) struct Rbac {
    reader: Arc<dyn Reader>,
    kinds: Kinds,
    index: Derived<Arc<Index>, 4>,
}

/// The four kinds that RBAC reads.
struct Kinds {
    cluster_roles: Arc<Kind>,
    roles: Arc<Kind>,
    cluster_role_bindings: Arc<Kind>,
    role_bindings: Arc<Kind>,
}

impl Rbac {
    /// RBAC over the objects that `reader` holds. `None` if the registry lacks one of its kinds.
    #[must_use]
    pub(crate) fn new(reader: Arc<dyn Reader>, registry: &Registry) -> Option<Self> {
        let kind = |plural| registry.by_resource(GROUP, "v1", plural);
        let kinds = Kinds {
            cluster_roles: kind("clusterroles")?,
            roles: kind("roles")?,
            cluster_role_bindings: kind("clusterrolebindings")?,
            role_bindings: kind("rolebindings")?,
        };
        Some(Self { reader, kinds, index: Derived::default() })
    }

    /// The current index.
    #[must_use]
    pub(crate) fn index(&self) -> Arc<Index> {
        let kinds: [&Kind; 4] = [
            &self.kinds.cluster_roles,
            &self.kinds.roles,
            &self.kinds.cluster_role_bindings,
            &self.kinds.role_bindings,
        ];
        self.index.get(&*self.reader, kinds, |previous| {
            let [cluster_roles, roles, cluster_bindings, bindings] = kinds.map(|kind| self.reader.list(kind, None));
            Arc::new(previous.rebuild(&cluster_roles, &roles, &cluster_bindings, &bindings))
        })
    }

    /// Authorizes a request by `user`.
    #[must_use]
    pub(crate) fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        let index = self.index();
        let mut errors = Vec::new();
        for grant in index.grants(user, attributes.namespace) {
            match index.rules_of(&grant.binding.role, grant.binding.namespace()) {
                Err(error) => errors.push(error),
                Ok(rules) if rules.iter().any(|rule| rule.allows(attributes)) => {
                    return Decision::allow(grant.reason());
                }
                Ok(_) => {}
            }
        }
        match errors.len() {
            0 => Decision::no_opinion(""),
            1 => Decision::no_opinion(format!("RBAC: {}", errors.remove(0))),
            _ => Decision::no_opinion(format!("RBAC: [{}]", errors.join(", "))),
        }
    }

    /// Every rule that applies to `user` in `namespace`, and any resolution errors.
    #[must_use]
    pub(crate) fn rules_for(&self, user: &UserInfo, namespace: &str) -> (Vec<PolicyRule>, Vec<String>) {
        let index = self.index();
        let (mut rules, mut errors) = (Vec::new(), Vec::new());
        for grant in index.grants(user, namespace) {
            match index.rules_of(&grant.binding.role, grant.binding.namespace()) {
                Ok(found) => rules.extend(found.iter().cloned()),
                Err(error) => errors.push(error),
            }
        }
        (rules, errors)
    }
}
