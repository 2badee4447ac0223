//! The CEL variable `authorizer`, backed by the API server's authorizers.

use std::fmt;
use std::sync::Arc;

use trireme_cel::Value;
use trireme_cel::authorizer::{self as cel, Answer, Question};

use crate::admission::Attributes;
use crate::auth::{self, Decider, Selectors};
use crate::contract::UserInfo;
use crate::contract::user::{service_account_groups, service_account_name};

/// The authorizer that expressions query.
struct Access {
    decider: Decider,
    caller: UserInfo,
}

/// `authorizer`, and `authorizer.requestResource`, which is scoped to the request's resource.
pub(super) fn values(decider: &Decider, attributes: &Attributes<'_>) -> [Value; 2] {
    let access = Access { decider: decider.clone(), caller: attributes.context.user.clone() };
    let access: Arc<dyn cel::Authorizer> = Arc::new(access);
    let about = Question {
        group: attributes.kind.group.clone(),
        resource: attributes.kind.plural.clone(),
        subresource: attributes.subresource.to_owned(),
        namespace: attributes.object_namespace().to_owned(),
        name: attributes.object_name().to_owned(),
        ..Question::default()
    };
    [cel::authorizer(access.clone()), cel::resource_check(access, about)]
}

impl fmt::Debug for Access {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Access").field("caller", &self.caller.name).finish_non_exhaustive()
    }
}

impl cel::Authorizer for Access {
    fn authorize(&self, check: &Question) -> Answer {
        let selectors = Selectors::parse(&check.field_selector, &check.label_selector);
        let requested = match &check.path {
            Some(path) => auth::Attributes::path(&check.verb, path),
            None => auth::Attributes {
                subresource: &check.subresource,
                ..auth::Attributes::resource(&check.verb, &check.group, &check.resource)
                    .named(&check.namespace, &check.name)
                    .selecting(&selectors)
            },
        };
        let account = check.service_account.as_ref().map(|(namespace, name)| UserInfo {
            name: service_account_name(namespace, name),
            groups: service_account_groups(namespace),
            ..UserInfo::default()
        });
        let decision = self.decider.authorize(account.as_ref().unwrap_or(&self.caller), &requested);
        Answer { allowed: decision.allowed(), reason: decision.reason, error: decision.error }
    }
}
