//! The description of a write that admission plugins receive.

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::managed_fields;
use super::reinvocation::Reinvocation;
use super::versioned::Versions;
use crate::types::Context;

/// The operation being admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// The object is created.
    Create,
    /// The object is updated (by PUT, PATCH or apply).
    Update,
    /// The object is deleted.
    Delete,
    /// A stream to the object is opened (exec, attach, port-forward, proxy).
    Connect,
}

impl Operation {
    /// The operation's name in messages and policies.
    #[must_use]
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// A write, as plugins see it.
pub(crate) struct Attributes<'a> {
    /// The request context: user, time and warnings.
    pub(crate) context: &'a Context,
    /// The kind of the resource in the path, whatever the subresource.
    pub(crate) kind: &'a Arc<Kind>,
    /// The operation.
    pub(crate) operation: Operation,
    /// The subresource, or empty.
    pub(crate) subresource: &'a str,
    /// The namespace, or empty.
    pub(crate) namespace: &'a str,
    /// The name in the request; empty for a create.
    pub(crate) name: &'a str,
    /// The new object: decoded and defaulted, and of the subresource's own kind if it has one. `None` on delete.
    pub(crate) object: Option<&'a mut Value>,
    /// The existing object; `None` on create.
    pub(crate) old: Option<&'a Value>,
    /// The verb's options (CreateOptions, UpdateOptions, …).
    pub(crate) options: &'a Value,
    /// Whether nothing will be persisted.
    pub(crate) dry_run: bool,
    /// Reinvocation state of the mutating plugins, webhooks and policies.
    pub(crate) reinvocation: Reinvocation,
    /// The objects converted to the versions that webhooks and policies requested.
    pub(crate) versions: Versions,
}

impl Attributes<'_> {
    /// Whether the path names this resource, and no subresource.
    #[must_use]
    pub(crate) fn is_resource(&self, group: &str, resource: &str) -> bool {
        self.is_subresource(group, resource, "")
    }

    /// Whether the path names this subresource.
    #[must_use]
    pub(crate) fn is_subresource(&self, group: &str, resource: &str, subresource: &str) -> bool {
        self.kind.group == group && self.kind.plural == resource && self.subresource == subresource
    }

    /// The object's kind, which is the subresource's own kind if it has one.
    #[must_use]
    pub(crate) fn gvk(&self) -> GroupVersionKind {
        self.kind.gvk_at(self.subresource)
    }

    /// Whether the request is for the Namespace resource itself.
    #[must_use]
    pub(crate) fn is_namespaces(&self) -> bool {
        self.kind.group.is_empty() && self.kind.plural == "namespaces"
    }

    /// The name passed to webhooks and policies. For a create it is the object's own name, which is empty until
    /// generated.
    #[must_use]
    pub(crate) fn object_name(&self) -> &str {
        if self.name.is_empty() { meta::name(self.object()) } else { self.name }
    }

    /// The namespace passed to webhooks and policies. For a Namespace it is the object's own name.
    #[must_use]
    pub(crate) fn object_namespace(&self) -> &str {
        if self.is_namespaces() { self.object_name() } else { self.namespace }
    }

    /// The new object.
    #[must_use]
    pub(crate) fn object(&self) -> &Value {
        self.object.as_deref().unwrap_or(&Value::Null)
    }

    /// Replaces the object with the result of a webhook's or policy's mutation.
    pub(super) fn replace_object(&mut self, mut object: Value) {
        let Some(current) = self.object.as_deref_mut() else { return };
        managed_fields::restore_if_invalid(self.context, current, &mut object);
        *current = object;
        self.versions.invalidate();
    }

    /// A Forbidden error in upstream's format: `pods "web" is forbidden: …`.
    #[must_use]
    pub(crate) fn forbidden(&self, reason: impl std::fmt::Display) -> Status {
        Status::forbidden(&self.kind.group_resource(), self.display_name(), reason)
    }

    /// The best available name for messages, even before one has been generated.
    #[must_use]
    pub(crate) fn display_name(&self) -> &str {
        if !self.name.is_empty() {
            return self.name;
        }
        let object = self.object();
        match (meta::name(object), meta::generate_name(object)) {
            ("", "") => "Unknown",
            ("", generate) => generate,
            (name, _) => name,
        }
    }
}
