//! The taints and tolerations of typed objects, by the rules that all components share.

use k8s_openapi::api::core::v1::{Taint, Toleration};
use trireme_client::placement::{taint as shared_taint, tolerates};

/// The effect that only lowers a node's score.
pub(crate) use trireme_machinery::placement::PREFER_NO_SCHEDULE;

/// Whether one of the tolerations tolerates the taint.
pub(crate) fn tolerated<'t>(taint: &Taint, tolerations: impl IntoIterator<Item = &'t Toleration>) -> bool {
    tolerations.into_iter().any(|toleration| tolerates(toleration, taint))
}

/// The first taint that blocks scheduling and is not tolerated.
pub(crate) fn first_untolerated<'a>(taints: &'a [Taint], tolerations: &[Toleration]) -> Option<&'a Taint> {
    taints.iter().filter(|taint| shared_taint(taint).is_hard()).find(|taint| !tolerated(taint, tolerations))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_hard_taints_block_scheduling() {
        let taint: Taint = serde_json::from_value(json!({"key": "k", "value": "5", "effect": "NoSchedule"})).unwrap();
        let equal: Toleration = serde_json::from_value(json!({"key": "k", "value": "5"})).unwrap();
        let soft = Taint { effect: PREFER_NO_SCHEDULE.to_owned(), ..taint.clone() };
        assert!(first_untolerated(&[soft], &[]).is_none());
        assert!(first_untolerated(std::slice::from_ref(&taint), &[]).is_some());
        assert!(first_untolerated(&[taint], &[equal]).is_none());
    }
}
