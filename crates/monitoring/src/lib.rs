//! Lets Prometheus discover the components that kubeadm runs as Pods and Trireme does not.
//!
//! A monitoring stack creates headless Services in kube-system that select those Pods by label. While such a Service
//! exists, each instance of the [`Component`] runs a [`Publisher`]: it serves its metrics on an address that Pods reach,
//! and advertises that [`Target`] in a Lease. The endpoint controllers use the targets if the Service selects no Pods.
//!
//! Invariants:
//! - Without such a Service, no port is opened and nothing is written. The Leases are never renewed.
//! - The API server authenticates and authorizes every request to these ports.

mod component;
mod publisher;
mod target;

pub use component::Component;
pub use publisher::Publisher;
pub use target::Target;

/// The namespace of the Services and the Leases.
pub const NAMESPACE: &str = "kube-system";
/// The label of a Lease that advertises a target. Its value names the component.
pub const LABEL: &str = "trireme.dev/metrics";
