//! Group `certificates.k8s.io`: one file per kind.

mod certificate_signing_request;
mod cluster_trust_bundle;
mod pod_certificate_request;
mod pod_certificate_spec;
mod pod_certificate_status;
mod signing_status;

use crate::definition::Definition;

/// The kinds of the group.
pub(crate) fn definitions() -> Vec<Definition> {
    vec![
        certificate_signing_request::definition(),
        cluster_trust_bundle::definition(),
        pod_certificate_request::definition(),
    ]
}
