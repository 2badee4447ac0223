//! Builds the `AdmissionRequest` for webhooks and expressions.

use std::borrow::Cow;

use serde::Serialize;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;

use super::Attributes;
use crate::types::UserInfo;

/// The user, operation and target of an admission request.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Request<'a> {
    kind: KindOrResource<'a>,
    resource: KindOrResource<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    sub_resource: &'a str,
    request_kind: KindOrResource<'a>,
    request_resource: KindOrResource<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    request_sub_resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    operation: &'static str,
    user_info: &'a UserInfo,
    dry_run: bool,
    options: &'a Value,
}

/// A kind or a resource.
#[derive(Serialize)]
struct KindOrResource<'a> {
    group: Cow<'a, str>,
    version: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<&'a str>,
}

// === impl Request ===

impl<'a> Request<'a> {
    /// Builds the request for `kind` and `resource`, which are either the requested ones or their equivalents.
    pub(super) fn new(attributes: &'a Attributes<'_>, resource: &'a Kind, kind: &'a GroupVersionKind) -> Self {
        Self {
            kind: KindOrResource::kind(kind),
            resource: KindOrResource::resource(resource),
            sub_resource: attributes.subresource,
            request_kind: KindOrResource::owned_kind(attributes.gvk()),
            request_resource: KindOrResource::resource(attributes.kind),
            request_sub_resource: attributes.subresource,
            name: attributes.object_name(),
            namespace: attributes.object_namespace(),
            operation: attributes.operation.as_str(),
            user_info: &attributes.context.user,
            dry_run: attributes.dry_run,
            options: attributes.options,
        }
    }
}

// === impl KindOrResource ===

impl<'a> KindOrResource<'a> {
    fn kind(kind: &'a GroupVersionKind) -> Self {
        let GroupVersionKind { group, version, kind } = kind;
        Self { group: group.into(), version: version.into(), kind: Some(kind.into()), resource: None }
    }

    fn owned_kind(kind: GroupVersionKind) -> Self {
        let GroupVersionKind { group, version, kind } = kind;
        Self { group: group.into(), version: version.into(), kind: Some(kind.into()), resource: None }
    }

    fn resource(kind: &'a Kind) -> Self {
        let (group, version) = (kind.group.as_str().into(), kind.version.as_str().into());
        Self { group, version, kind: None, resource: Some(&kind.plural) }
    }
}
