//! Admission: plugins that complete or refuse writes, between decoding and persisting.
//!
//! A [`Chain`] runs all mutating plugins, then (after validation of the object) all validating ones, in upstream's order,
//! and stops at the first refusal. Plugins read the watch cache and keep no state that another replica needs. Some are on only if
//! `--enable-admission-plugins` names them, and some are told more by `--admission-control-config-file`. If others than us changed
//! the object, the mutating ones run a second time ([`reinvocation`]).
//!
//! | plugin | what it does |
//! |---|---|
//! | [`namespace`] NamespaceLifecycle, NamespaceExists, NamespaceAutoProvision | nothing is created in a namespace that is absent or going |
//! | [`anti_affinity`] LimitPodHardAntiAffinityTopology | a Pod keeps others away from its node at most |
//! | [`limit_ranger`] LimitRanger | defaults and bounds of resources |
//! | [`service_account`] ServiceAccount | every Pod has an account, its token and its pull secrets |
//! | [`node_restriction`] NodeRestriction | a kubelet writes about itself and its pods only, and gets tokens for [`node_audiences`] of their volumes |
//! | [`synced_lease`] SyncedLease | a proxy or DNS server writes no other Lease than the one that says how far it is |
//! | [`node_taint`] TaintNodesByCondition | a new Node starts not ready |
//! | [`pull_images`] AlwaysPullImages | no image is used that its user could not pull |
//! | [`image_policy`] ImagePolicyWebhook | somebody else says which images run |
//! | [`pod_security`] PodSecurity | the Pod Security Standards of a namespace |
//! | [`node_selector`] PodNodeSelector | a namespace's Pods run on its nodes |
//! | [`priority`] Priority | a Pod's number from its class |
//! | [`tolerations`] DefaultTolerationSeconds, ExtendedResourceToleration | five minutes on an unreachable node; nodes with the devices that are asked for |
//! | [`toleration_restriction`] PodTolerationRestriction | what a namespace's Pods tolerate, and may |
//! | [`event_rate`] EventRateLimit | how many Events are taken |
//! | [`storage`] DefaultStorageClass, StorageObjectInUseProtection, PersistentVolumeClaimResize | claims get a class, are kept while used, and grow if they can |
//! | [`pod_group`] PodGroupProtection | a group is kept while Pods refer to it |
//! | [`owners`] OwnerReferencesPermissionEnforcement | who names an owner may hold up its deletion |
//! | [`runtime_class`] RuntimeClass | overhead and scheduling of a runtime |
//! | [`certificates`] CertificateApproval, CertificateSigning, ClusterTrustBundleAttest, CertificateSubjectRestriction | who may have a certificate signed, and say what is trusted |
//! | [`ingress_class`] DefaultIngressClass | an Ingress gets the default class |
//! | [`external_ips`] DenyServiceExternalIPs | no Service names addresses of its own |
//! | [`topology`] PodTopologyLabels | a bound Pod carries its node's zone and region |
//! | [`declared_features`] NodeDeclaredFeatureValidator, [`pod_resize`] PodResizeValidator | a running Pod changes as its node can follow |
//! | [`policies`] MutatingAdmissionPolicy, ValidatingAdmissionPolicy | [`expressions`] change or refuse what [`matching`] says |
//! | [`webhooks`] MutatingAdmissionWebhook, ValidatingAdmissionWebhook | others are asked about what [`matching`] says |
//! | [`quota`] ResourceQuota | what a namespace may use in all; last, because it counts |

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
mod managers;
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
mod request;
pub(crate) mod runtime_class;
mod seen;
pub(crate) mod service_account;
pub(crate) mod storage;
pub(crate) mod synced_lease;
pub(crate) mod toleration_restriction;
pub(crate) mod tolerations;
pub(crate) mod topology;
pub(crate) mod webhooks;

pub(crate) use attributes::{Attributes, Operation};
pub(crate) use chain::{Chain, Plugin};
pub(crate) use reinvocation::Reinvocation;
pub(crate) use seen::Versions;

#[cfg(test)]
pub(crate) mod testing;
