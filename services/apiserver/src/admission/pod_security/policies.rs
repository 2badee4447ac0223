//! A namespace's levels, from its labels and the configured defaults.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::standard::{Level, Policy};

/// The level label and its version label.
const ENFORCE: [&str; 2] = ["pod-security.kubernetes.io/enforce", "pod-security.kubernetes.io/enforce-version"];
const AUDIT: [&str; 2] = ["pod-security.kubernetes.io/audit", "pod-security.kubernetes.io/audit-version"];
const WARN: [&str; 2] = ["pod-security.kubernetes.io/warn", "pod-security.kubernetes.io/warn-version"];

/// The enforce, audit and warn policies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Policies {
    pub(super) enforce: Policy,
    pub(super) audit: Policy,
    pub(super) warn: Policy,
}

// === impl Policies ===

impl Policies {
    /// The policies of a namespace with these labels, and any label errors. An invalid label means the strictest level
    /// for `enforce` and no restriction otherwise.
    pub(super) fn from_labels<'a>(label: impl Fn(&str) -> Option<&'a str>, defaults: Self) -> (Self, ErrorList) {
        let mut errors = ErrorList::new();
        let mut read = |[level, version]: [&str; 2], mut policy: Policy, fallback: Level| {
            let mut reject = |key: &str, value: &str, reason: &str| {
                errors.push(field::invalid(&Path::new("metadata").child("labels").key(key), value, reason));
            };
            if let Some(value) = label(level) {
                policy.level = Level::parse(value).unwrap_or(fallback);
                if Level::parse(value).is_none() {
                    reject(level, value, "must be one of privileged, baseline, restricted");
                }
            }
            if let Some(value) = label(version)
                && !policy.set_version(value)
            {
                policy.minor = None;
                reject(version, value, "must be \"latest\" or \"v1.x\"");
            }
            policy
        };
        let enforce = read(ENFORCE, defaults.enforce, Level::Restricted);
        let audit = read(AUDIT, defaults.audit, Level::Privileged);
        let mut warn = read(WARN, defaults.warn, Level::Privileged);
        // Unless the namespace overrides it, `warn` follows `enforce`, so that creators of workloads are warned.
        let enforce_level = label(ENFORCE[0]).and_then(Level::parse);
        if label(WARN[0]).is_none() && enforce_level.is_some_and(|level| level > warn.level) {
            warn.level = enforce.level;
            if label(WARN[1]).is_none() {
                warn.minor = enforce.minor;
            }
        }
        (Self { enforce, audit, warn }, errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The policies selected by these labels (without their common prefix), as `enforce audit warn`.
    fn evaluate(labels: &[(&str, &str)]) -> (String, Vec<String>) {
        let label = |key: &str| {
            let key = key.strip_prefix("pod-security.kubernetes.io/").unwrap();
            labels.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
        };
        let (Policies { enforce, audit, warn }, errors) = Policies::from_labels(label, Policies::default());
        (format!("{enforce} {audit} {warn}"), errors.iter().map(ToString::to_string).collect())
    }

    /// As upstream's `PolicyToEvaluate`.
    #[test]
    fn labels_choose_policies() {
        let cases: [(&[(&str, &str)], &str); 6] = [
            (&[], "privileged:latest privileged:latest privileged:latest"),
            (&[("enforce", "baseline")], "baseline:latest privileged:latest baseline:latest"),
            (
                &[("enforce", "baseline"), ("enforce-version", "v1.30")],
                "baseline:v1.30 privileged:latest baseline:v1.30",
            ),
            (
                &[("enforce", "baseline"), ("enforce-version", "v1.30"), ("warn-version", "v1.31")],
                "baseline:v1.30 privileged:latest baseline:v1.31",
            ),
            (&[("enforce", "baseline"), ("warn", "privileged")], "baseline:latest privileged:latest privileged:latest"),
            (&[("warn", "restricted"), ("audit", "baseline")], "privileged:latest baseline:latest restricted:latest"),
        ];
        for (labels, policies) in cases {
            assert_eq!(evaluate(labels), (policies.to_owned(), Vec::new()), "{labels:?}");
        }
        let (policies, errors) = evaluate(&[("enforce", "x"), ("audit", "x"), ("warn-version", "1.30")]);
        assert_eq!(policies, "restricted:latest privileged:latest privileged:latest");
        let prefix = "metadata.labels[pod-security.kubernetes.io/";
        let reason = "must be one of privileged, baseline, restricted";
        let expected = [
            format!("{prefix}enforce]: Invalid value: \"x\": {reason}"),
            format!("{prefix}audit]: Invalid value: \"x\": {reason}"),
            format!("{prefix}warn-version]: Invalid value: \"1.30\": must be \"latest\" or \"v1.x\""),
        ];
        assert_eq!(errors, expected);
    }
}
