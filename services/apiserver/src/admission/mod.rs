//! Admission plugins, which mutate or reject writes between decoding and persisting.
//!
//! A [`Chain`] runs the mutating plugins and then, after the object has been validated, the validating ones. It uses
//! upstream's order and stops at the first rejection. If a webhook or a policy has changed the object, the mutating
//! plugins run a second time ([`reinvocation`]). [`quota`] runs last, because it charges usage.
//!
//! Plugins read the watch cache and hold no state that another replica needs. Some run only if
//! `--enable-admission-plugins` names them, and some take settings from `--admission-control-config-file`.

mod attributes;
mod chain;
mod configuration;
mod default_class;
mod errors;

pub(crate) mod always;
pub(crate) mod anti_affinity;
pub(crate) mod certificates;
pub(crate) mod declared_features;
pub(crate) mod event_rate;
mod expressions;
pub(crate) mod external_ips;
pub(crate) mod image_policy;
pub(crate) mod ingress_class;
pub(crate) mod limit_ranger;
mod limits;
mod local_path;
mod managed_fields;
pub(crate) mod matching;
pub(crate) mod namespace;
pub(crate) mod node_audiences;
pub(crate) mod node_certificates;
mod node_labels;
mod node_mirror;
pub(crate) mod node_restriction;
pub(crate) mod node_selector;
pub(crate) mod node_taint;
pub(crate) mod owners;
pub(crate) mod pod_group;
pub(crate) mod pod_resize;
pub(crate) mod pod_security;
pub(crate) mod policies;
pub(crate) mod priority;
pub(crate) mod privileged;
pub(crate) mod pull_images;
pub(crate) mod quota;
pub(crate) mod reinvocation;
mod removed_nodes;
mod request;
pub(crate) mod runtime_class;
pub(crate) mod service_account;
mod serving_certificates;
pub(crate) mod storage;
pub(crate) mod synced_lease;
pub(crate) mod toleration_restriction;
pub(crate) mod tolerations;
pub(crate) mod topology;
mod versioned;
pub(crate) mod webhooks;

pub(crate) use attributes::{Attributes, Operation};
pub(crate) use chain::{Chain, Plugin};
pub(crate) use reinvocation::Reinvocation;
pub(crate) use versioned::{Versions, object_withheld};

#[cfg(test)]
pub(crate) mod testing;
