//! The CEL variable `authorizer`, backed by the API server's authorizers.

use std::fmt;
use std::sync::Arc;

use trireme_cel::Value;
use trireme_cel::authorizer::{self as cel, AccessDecision, AccessRequest};

use crate::admission::Attributes;
use crate::auth::{self, Decider, Selectors};
use crate::types::UserInfo;
use crate::types::user::{service_account_groups, service_account_name};

/// The authorizer that expressions query.
struct CelAuthorizer {
    decider: Decider,
    caller: UserInfo,
}

/// `authorizer`, and `authorizer.requestResource`, which is scoped to the request's resource.
pub(super) fn values(decider: &Decider, attributes: &Attributes<'_>) -> [Value; 2] {
    let authorizer = CelAuthorizer { decider: decider.clone(), caller: attributes.context.user.clone() };
    let authorizer: Arc<dyn cel::Authorizer> = Arc::new(authorizer);
    let request_resource = AccessRequest {
        group: attributes.kind.group.clone(),
        resource: attributes.kind.plural.clone(),
        subresource: attributes.subresource.to_owned(),
        namespace: attributes.object_namespace().to_owned(),
        name: attributes.object_name().to_owned(),
        ..AccessRequest::default()
    };
    [cel::authorizer(authorizer.clone()), cel::resource_check(authorizer, request_resource)]
}

impl fmt::Debug for CelAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CelAuthorizer").field("caller", &self.caller.name).finish_non_exhaustive()
    }
}

impl cel::Authorizer for CelAuthorizer {
    fn authorize(&self, check: &AccessRequest) -> AccessDecision {
        let selectors = Selectors::parse(&check.field_selector, &check.label_selector);
        let attributes = match &check.path {
            Some(path) => auth::Attributes::path(&check.verb, path),
            None => auth::Attributes {
                subresource: &check.subresource,
                ..auth::Attributes::resource(&check.verb, &check.group, &check.resource)
                    .for_object(&check.namespace, &check.name)
                    .with_selectors(&selectors)
            },
        };
        let account = check.service_account.as_ref().map(|(namespace, name)| UserInfo {
            name: service_account_name(namespace, name),
            groups: service_account_groups(namespace),
            ..UserInfo::default()
        });
        let decision = self.decider.authorize(account.as_ref().unwrap_or(&self.caller), &attributes);
        AccessDecision { allowed: decision.allowed(), reason: decision.reason, error: decision.error }
    }
}
