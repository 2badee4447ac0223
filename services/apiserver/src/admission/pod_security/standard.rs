//! Evaluates a Pod against one version of a level.

use std::fmt;

use serde_json::Value;

use super::{baseline, restricted};

/// A Pod Security Standards level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "privileged" => Self::Privileged,
            "baseline" => Self::Baseline,
            "restricted" => Self::Restricted,
            _ => return None,
        })
    }
}

/// A level as defined in a Kubernetes minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Policy {
    pub(super) level: Level,
    /// `None` is the latest.
    pub(super) minor: Option<u32>,
}

/// A failed check, with a short reason and details.
pub(super) struct Violation {
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

impl Violation {
    pub(super) fn new(reason: &'static str, detail: String) -> Option<Self> {
        Some(Self { reason, detail })
    }
}

/// The input of a check.
pub(super) struct Pod<'a> {
    pub(super) meta: &'a Value,
    pub(super) spec: &'a Value,
    minor: u32,
}

impl Pod<'_> {
    /// Whether the policy is of this version or newer.
    pub(super) fn policy_at_least(&self, minor: u32) -> bool {
        self.minor >= minor
    }

    pub(super) fn is_windows(&self) -> bool {
        self.spec["os"]["name"] == "windows"
    }

    /// Root inside a user namespace is unprivileged on the host.
    pub(super) fn uses_user_namespace(&self) -> bool {
        self.spec["hostUsers"] == false
    }
}

type Check = fn(&Pod<'_>) -> Option<Violation>;

impl Policy {
    /// Sets the version from `latest` or `v1.30`. Returns `false` if the text is invalid.
    pub(super) fn set_version(&mut self, text: &str) -> bool {
        if text == "latest" {
            self.minor = None;
            return true;
        }
        match text.strip_prefix("v1.").and_then(|minor| minor.parse().ok()) {
            Some(minor) => {
                self.minor = Some(minor);
                true
            }
            None => false,
        }
    }

    /// All of the Pod's violations of the policy.
    fn violations(&self, meta: &Value, spec: &Value) -> Vec<Violation> {
        let pod = Pod { meta, spec, minor: self.minor.unwrap_or(u32::MAX) };
        let baseline: &[(bool, Check)] = &[
            (false, baseline::app_armor),
            (pod.policy_at_least(22), baseline::capabilities),
            (false, baseline::host_namespaces),
            (true, baseline::host_path),
            (false, baseline::host_ports),
            (false, baseline::host_probes),
            (false, baseline::privileged),
            (true, baseline::proc_mount),
            (false, baseline::se_linux),
            (pod.policy_at_least(19), baseline::seccomp),
            (false, baseline::sysctls),
            (false, baseline::windows_host_process),
        ];
        let restricted: &[Check] = &[
            restricted::privilege_escalation,
            restricted::capabilities,
            restricted::proc_mount,
            restricted::volumes,
            restricted::run_as_non_root,
            restricted::run_as_user,
            restricted::seccomp,
        ];
        match self.level {
            Level::Privileged => Vec::new(),
            Level::Baseline => baseline.iter().filter_map(|(_, check)| check(&pod)).collect(),
            Level::Restricted => {
                // Some baseline checks are overridden by a stricter one below.
                let retained =
                    baseline.iter().filter(|(overridden, _)| !overridden).filter_map(|(_, check)| check(&pod));
                retained.chain(restricted.iter().filter_map(|check| check(&pod))).collect()
            }
        }
    }

    /// The short reasons for all violations; empty if there are none.
    pub(super) fn violation_reasons(&self, meta: &Value, spec: &Value) -> String {
        let reasons: Vec<&str> = self.violations(meta, spec).iter().map(|violation| violation.reason).collect();
        reasons.join(", ")
    }

    /// Returns all violations, with details, as one error message.
    pub(super) fn check(&self, meta: &Value, spec: &Value) -> Result<(), String> {
        let violations = self.violations(meta, spec);
        if violations.is_empty() {
            return Ok(());
        }
        let texts: Vec<String> = violations
            .iter()
            .map(
                |Violation { reason, detail }| {
                    if detail.is_empty() { (*reason).to_owned() } else { format!("{reason} ({detail})") }
                },
            )
            .collect();
        Err(texts.join(", "))
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.minor {
            None => write!(f, "{level}:latest"),
            Some(minor) => write!(f, "{level}:v1.{minor}"),
        }
    }
}
