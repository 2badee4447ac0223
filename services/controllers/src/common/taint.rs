//! The taints and tolerations of typed objects, by the rules that all components share.

use k8s_openapi::api::core::v1::{Taint, Toleration};

pub(crate) use trireme_client::placement::tolerates;
pub(crate) use trireme_machinery::placement::{NO_EXECUTE, NO_SCHEDULE};

/// Whether any of the tolerations matches the taint.
pub(crate) fn is_tolerated(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|t| tolerates(t, taint))
}
