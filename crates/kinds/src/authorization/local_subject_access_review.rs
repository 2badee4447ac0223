//! LocalSubjectAccessReview (v1 of authorization.k8s.io).

use crate::definition::Definition;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("authorization.k8s.io", "v1", "LocalSubjectAccessReview", "localsubjectaccessreviews")
        .only_verbs(&["create"])
        .not_stored()
}
