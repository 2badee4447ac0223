//! Updates field sets after a schema change: the owner of part of a list or map that became atomic owns all of it
//! (structured-merge-diff, `ReconcileFieldSetWithSchema`). The opposite change needs no update.

use serde_json::Value;

use super::set::{Element, Set};
use super::typed::TypeRef;

/// Whether a `FieldsV1` set has paths inside an atomic value.
pub(super) fn is_outdated(ty: TypeRef<'_>, fields: &Value) -> bool {
    fields.as_object().into_iter().flatten().any(|(key, subtree)| {
        let child = || key.strip_prefix("f:").map_or_else(|| ty.item(), |name| ty.child(name));
        subtree.as_object().is_some_and(|subtree| !subtree.is_empty())
            && child().is_some_and(|child| child.is_atomic() || is_outdated(child, subtree))
    })
}

/// Truncates such paths at the atomic value.
pub(super) fn reconcile(ty: TypeRef<'_>, set: &mut Set) {
    set.children.retain(|element, subtree| {
        let child = match element {
            Element::Field(name) => ty.child(name),
            _ => ty.item(),
        };
        let Some(child) = child else { return true };
        if child.is_atomic() {
            set.members.insert(element.clone());
            return false;
        }
        reconcile(child, subtree);
        true
    });
}
