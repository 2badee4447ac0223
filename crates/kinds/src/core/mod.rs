//! The core group: one file per kind.

mod binding;
mod claim_update;
mod component_status;
mod config_map;
mod data;
mod defaults;
mod endpoints;
pub(crate) mod event;
pub(crate) mod event_validate;
mod key_pair;
mod limit_range;
pub(crate) mod load_balancer;
mod namespace;
mod node;
mod node_status;
mod persistent_volume;
mod persistent_volume_claim;
mod pod;
mod pod_create;
pub(crate) mod pod_spec;
mod pod_table;
mod pod_template;
mod pod_update;
pub(crate) mod pod_warnings;
pub(crate) mod qos;
mod replication_controller;
mod resource_quota;
mod secret;
mod service;
mod service_account;
mod service_update;
mod service_validate;
mod service_warnings;
pub(crate) mod storage_warnings;
pub(crate) mod valid_pod;

pub(crate) use defaults::DEFAULTS;
pub(crate) use service_validate::validate_endpoint_ip;

use crate::definition::Definition;

/// The kinds of the group.
pub(crate) fn definitions() -> Vec<Definition> {
    vec![
        binding::definition(),
        component_status::definition(),
        config_map::definition(),
        endpoints::definition(),
        event::definition(),
        limit_range::definition(),
        namespace::definition(),
        node::definition(),
        persistent_volume_claim::definition(),
        persistent_volume::definition(),
        pod::definition(),
        pod_template::definition(),
        replication_controller::definition(),
        resource_quota::definition(),
        secret::definition(),
        service_account::definition(),
        service::definition(),
    ]
}
