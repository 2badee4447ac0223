//! Binding (v1).

use crate::definition::Definition;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Binding", "bindings").only_verbs(&["create"]).not_stored()
}
