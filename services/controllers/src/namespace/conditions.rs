//! Computes the conditions of a terminating namespace. No I/O.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::NamespaceCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The result of one deletion pass.
#[derive(Debug, Default)]
pub(super) struct DeletionReport {
    /// The groups whose discovery failed.
    pub(super) discovery_failures: Vec<(String, String)>,
    /// The errors from listing or deleting resources.
    pub(super) failures: Vec<String>,
    /// The number of remaining objects by resource, such as `configmaps.`.
    pub(super) remaining: BTreeMap<String, usize>,
    /// The number of remaining objects that have each finalizer.
    pub(super) finalizers: BTreeMap<String, usize>,
    /// Pods remain, so no other resource was processed.
    pub(super) waits_for_pods: bool,
}

impl DeletionReport {
    /// Whether no object remains and no error occurred.
    pub(super) fn is_empty(&self) -> bool {
        self.discovery_failures.is_empty() && self.failures.is_empty() && self.remaining.is_empty()
    }
}

struct Check {
    kind: &'static str,
    failure: Option<(&'static str, String)>,
    success: (&'static str, &'static str),
}

/// The new conditions, or `None` if they are unchanged.
pub(super) fn update(
    before: &[NamespaceCondition],
    report: &DeletionReport,
    now: Timestamp,
) -> Option<Vec<NamespaceCondition>> {
    let mut conditions = before.to_vec();
    for check in checks(report) {
        let (status, reason, message) = match check.failure {
            Some((reason, message)) => ("True", reason, message),
            None => ("False", check.success.0, check.success.1.to_owned()),
        };
        let next = NamespaceCondition {
            type_: check.kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: Some(Time(now)),
        };
        match conditions.iter_mut().find(|c| c.type_ == check.kind) {
            None => conditions.push(next),
            Some(old) => {
                let since = if old.status == next.status { old.last_transition_time.take() } else { None };
                *old = NamespaceCondition { last_transition_time: since.or(next.last_transition_time.clone()), ..next };
            }
        }
    }
    (conditions != before).then_some(conditions)
}

fn checks(report: &DeletionReport) -> [Check; 5] {
    // Other resources are not reported while Pods remain.
    let report_totals = !report.waits_for_pods;
    let list = |counts: &BTreeMap<String, usize>, verb: &str| {
        let entries: Vec<_> =
            counts.iter().map(|(name, count)| format!("{name} {verb} {count} resource instances")).collect();
        entries.join(", ")
    };
    let discovery_failures = (!report.discovery_failures.is_empty()).then(|| {
        let entries: Vec<_> =
            report.discovery_failures.iter().map(|(group, reason)| format!("{group}: {reason}")).collect();
        let message = format!(
            "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs: {}",
            entries.len(),
            entries.join(", ")
        );
        ("DiscoveryFailed", message)
    });
    let mut failures = report.failures.clone();
    failures.sort();
    let failed = (!failures.is_empty()).then(|| {
        let message =
            format!("Failed to delete all resource types, {} remaining: {}", failures.len(), failures.join(", "));
        ("ContentDeletionFailed", message)
    });
    let remaining = (report_totals && !report.remaining.is_empty())
        .then(|| ("SomeResourcesRemain", format!("Some resources are remaining: {}", list(&report.remaining, "has"))));
    let finalizers = (report_totals && !report.finalizers.is_empty()).then(|| {
        let message =
            format!("Some content in the namespace has finalizers remaining: {}", list(&report.finalizers, "in"));
        ("SomeFinalizersRemain", message)
    });
    [
        Check {
            kind: "NamespaceDeletionDiscoveryFailure",
            failure: discovery_failures,
            success: ("ResourcesDiscovered", "All resources successfully discovered"),
        },
        Check {
            kind: "NamespaceDeletionGroupVersionParsingFailure",
            failure: None,
            success: ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
        },
        Check {
            kind: "NamespaceDeletionContentFailure",
            failure: failed,
            success: ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
        },
        Check {
            kind: "NamespaceContentRemaining",
            failure: remaining,
            success: ("ContentRemoved", "All content successfully removed"),
        },
        Check {
            kind: "NamespaceFinalizersRemaining",
            failure: finalizers,
            success: ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_and_message<'a>(conditions: &'a [NamespaceCondition], kind: &str) -> (&'a str, &'a str) {
        let condition = conditions.iter().find(|c| c.type_ == kind).unwrap();
        (condition.status.as_str(), condition.message.as_deref().unwrap())
    }

    #[test]
    fn a_finalizer_blocks_namespace_deletion() {
        let report = DeletionReport {
            remaining: BTreeMap::from([("configmaps.".to_owned(), 1)]),
            finalizers: BTreeMap::from([("example.com/hold".to_owned(), 1)]),
            ..DeletionReport::default()
        };
        let now = Timestamp::UNIX_EPOCH;
        let conditions = update(&[], &report, now).unwrap();
        assert_eq!(
            status_and_message(&conditions, "NamespaceContentRemaining"),
            ("True", "Some resources are remaining: configmaps. has 1 resource instances")
        );
        assert_eq!(
            status_and_message(&conditions, "NamespaceFinalizersRemaining"),
            (
                "True",
                "Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances"
            )
        );
        assert_eq!(status_and_message(&conditions, "NamespaceDeletionContentFailure").0, "False");
        assert_eq!(update(&conditions, &report, now), None);
        let after = update(&conditions, &DeletionReport::default(), now).unwrap();
        assert_eq!(
            status_and_message(&after, "NamespaceContentRemaining"),
            ("False", "All content successfully removed")
        );
    }

    #[test]
    fn terminating_pods_are_not_reported_as_remaining() {
        let report = DeletionReport {
            remaining: BTreeMap::from([("pods.".to_owned(), 1)]),
            waits_for_pods: true,
            ..DeletionReport::default()
        };
        let conditions = update(&[], &report, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(status_and_message(&conditions, "NamespaceContentRemaining").0, "False");
    }
}
