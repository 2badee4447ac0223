//! Group `resource.k8s.io`: one file per kind.

mod claim;
mod claim_status;
mod common;
mod defaults;
mod device_class;
mod device_taint_rule;
mod request_policy;
mod resource_claim;
mod resource_claim_template;
mod resource_slice;
mod selector;
mod slice;

pub(crate) use defaults::DEFAULTS;

use crate::definition::Definition;

/// The kinds of the group.
pub(crate) fn definitions() -> Vec<Definition> {
    vec![
        device_class::definition(),
        device_taint_rule::definition(),
        resource_claim::definition(),
        resource_claim_template::definition(),
        resource_slice::definition(),
    ]
}
