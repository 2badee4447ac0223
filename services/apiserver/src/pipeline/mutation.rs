//! The steps applied to every written object, and the view of the request that kinds' hooks get.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};

use super::ObjectBody;
use crate::conversion;
use crate::types::{Context, Stored};

/// Whether admission runs. It does not for the API server's own writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunAdmission {
    Yes,
    No,
}

/// Runs a kind's hook with the request context that hooks receive.
pub(crate) fn with_kind_context<T>(context: &Context, hook: impl FnOnce(&trireme_kinds::Context<'_>) -> T) -> T {
    let requester = (!context.internal).then(|| trireme_kinds::Requester {
        name: context.user.name.clone(),
        uid: context.user.uid.clone(),
        groups: context.user.groups.clone(),
        extra: context.user.extra.clone(),
    });
    let (now, interrupt) = (context.now, context.interrupt());
    hook(&trireme_kinds::Context { now, requester: requester.as_ref(), interrupt: Some(&interrupt) })
}

/// Returns the form of a written object that the kind's rules validate.
pub(crate) fn object_to_validate<'a>(
    context: &Context,
    subresource: &str,
    admit: RunAdmission,
    object: &'a Value,
) -> Cow<'a, Value> {
    // The API server's own writes are not the request's object, and a status update applies to the existing object.
    if admit == RunAdmission::No || subresource == "status" {
        Cow::Borrowed(object)
    } else {
        context.with_empty_fields(object)
    }
}

/// Removes duplicate owner references, with a warning. `after_admission` is whether admission has already run.
pub(crate) fn dedup_owners(context: &Context, object: &mut Value, after_admission: bool) {
    let owners = tree::get_mut(object, &["metadata", "ownerReferences"]).and_then(Value::as_array_mut);
    // A single owner cannot be a duplicate, and few objects have more.
    let Some(owners) = owners.filter(|owners| owners.len() > 1) else { return };
    let (mut seen, mut duplicates) = (HashSet::with_capacity(owners.len()), Vec::new());
    owners.retain(|owner| {
        let is_new = seen.insert(owner.clone());
        if !is_new {
            duplicates.push(owner["uid"].as_str().unwrap_or_default().to_owned());
        }
        is_new
    });
    if duplicates.is_empty() {
        return;
    }
    let when = if after_admission { " after mutating admission happens" } else { "" };
    context.warn(format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, and \
         may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
        duplicates.join(", ")
    ));
}

/// Checks that the object's namespace matches the request's.
pub(crate) fn ensure_namespace_matches(object: &mut Value, namespace: &str) -> Result<(), Status> {
    let object_namespace = meta::namespace(object);
    if object_namespace == namespace {
        return Ok(());
    }
    if object_namespace.is_empty() {
        meta::set_namespace(object, namespace);
    } else if namespace.is_empty() {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("namespace");
        }
    } else {
        let reason = "the namespace of the provided object does not match the namespace sent on the request";
        return Err(Status::bad_request(reason));
    }
    Ok(())
}

/// Converts a stored object to the requested version, where that needs no webhook.
pub(crate) fn from_stored(kind: &Kind, api_version: &str, value: Value) -> Value {
    if kind.api_version() == api_version {
        return value;
    }
    conversion::from_storage_version(kind, value)
}

/// Returns a written object in the requested version.
pub(crate) fn response_object(kind: &Kind, stored: Arc<Stored>) -> ObjectBody {
    if kind.api_version() == stored.type_meta.api_version {
        ObjectBody::Stored(stored)
    } else {
        ObjectBody::Value(from_stored(kind, &stored.type_meta.api_version, stored.value()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::types::{RequestInfo, UserInfo};

    #[test]
    fn deduplicates_owner_references() {
        let owner = |uid: &str, name: &str| json!({"uid": uid, "name": name});
        let owners = json!([owner("u", "a"), owner("u", "b"), owner("u", "a"), owner("v", "a"), owner("u", "b")]);
        let mut object = json!({"metadata": {"ownerReferences": owners}});
        let context = Context::new(RequestInfo::default(), UserInfo::default());
        dedup_owners(&context, &mut object, true);
        let retained = json!([owner("u", "a"), owner("u", "b"), owner("v", "a")]);
        assert_eq!(object["metadata"]["ownerReferences"], retained);
        dedup_owners(&context, &mut object, false);
        let [warning] = &context.warnings()[..] else { panic!("{:?}", context.warnings()) };
        assert!(
            warning.contains("after mutating admission happens") && warning.ends_with("observed: u, u"),
            "{warning}"
        );
    }
}
