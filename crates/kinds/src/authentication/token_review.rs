//! TokenReview (v1 of authentication.k8s.io).

use crate::definition::Definition;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("authentication.k8s.io", "v1", "TokenReview", "tokenreviews")
        .cluster_scoped()
        .only_verbs(&["create"])
        .not_stored()
}
