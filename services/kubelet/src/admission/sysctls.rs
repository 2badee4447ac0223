//! The sysctls that a Pod may set: the safe ones, and those that the administrator allows.
//!
//! Many others affect the whole node, and the runtime does not check them.

use crate::error::{Error, Result};
use crate::model::view::spec;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;

/// Upstream's safe sysctls, each with the kernel version since which it is namespaced.
const SAFE: [(&str, (u32, u32)); 14] = [
    ("kernel.shm_rmid_forced", (0, 0)),
    ("net.ipv4.ip_local_port_range", (0, 0)),
    ("net.ipv4.tcp_syncookies", (0, 0)),
    ("net.ipv4.ping_group_range", (0, 0)),
    ("net.ipv4.ip_unprivileged_port_start", (0, 0)),
    ("net.ipv4.ip_local_reserved_ports", (3, 16)),
    ("net.ipv4.tcp_keepalive_time", (4, 5)),
    ("net.ipv4.tcp_fin_timeout", (4, 6)),
    ("net.ipv4.tcp_keepalive_intvl", (4, 5)),
    ("net.ipv4.tcp_keepalive_probes", (4, 5)),
    ("net.ipv4.tcp_rmem", (4, 15)),
    ("net.ipv4.tcp_wmem", (4, 15)),
    ("net.ipv4.tcp_slow_start_after_idle", (4, 15)),
    ("net.ipv4.tcp_notsent_lowat", (4, 6)),
];
/// Namespaced sysctls that no prefix covers, each with its kernel namespace.
const NAMESPACED: [(&str, &str); 11] = [
    ("kernel.domainname", "UTS"),
    ("kernel.sem", "IPC"),
    ("kernel.shmall", "IPC"),
    ("kernel.shmmax", "IPC"),
    ("kernel.shmmni", "IPC"),
    ("kernel.shm_rmid_forced", "IPC"),
    ("kernel.shm", "IPC"),
    ("kernel.msgmax", "IPC"),
    ("kernel.msgmnb", "IPC"),
    ("kernel.msgmni", "IPC"),
    ("kernel.msg", "IPC"),
];
const MAX_NAME_LENGTH: usize = 253;

/// The allowed names and prefixes, each with its namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Allowlist {
    names: BTreeMap<String, &'static str>,
    prefixes: BTreeMap<String, &'static str>,
}

impl Allowlist {
    /// The safe sysctls of this kernel release (`/proc/sys/kernel/osrelease`), plus the given names or prefixes ending
    /// in `*`.
    pub(crate) fn new(kernel: &str, allowed_unsafe: &[String]) -> Result<Self> {
        let mut list = Self::default();
        let kernel = kernel_version(kernel);
        let safe = SAFE.iter().filter(|(_, since)| kernel >= *since).map(|(name, _)| *name);
        for pattern in safe.chain(allowed_unsafe.iter().map(String::as_str)) {
            list.allow(pattern)?;
        }
        Ok(list)
    }

    fn allow(&mut self, pattern: &str) -> Result<()> {
        if !is_valid_pattern(pattern) {
            return Err(Error::Config(format!(
                "allowedUnsafeSysctls: sysctl \"{pattern}\" must have at most {MAX_NAME_LENGTH} characters and consist of lower \
                 case letters, digits, - and _ in dot-separated segments, with an optional trailing *"
            )));
        }
        let canonical = normalized(pattern);
        let (name, is_prefix) =
            canonical.split_once('*').map_or((canonical.as_str(), false), |(prefix, _)| (prefix, true));
        let namespace = namespace(name).ok_or_else(|| {
            Error::Config(format!("allowedUnsafeSysctls: the sysctls \"{name}\" are not known to be namespaced"))
        })?;
        let entries = if is_prefix { &mut self.prefixes } else { &mut self.names };
        entries.insert(name.to_owned(), namespace);
        Ok(())
    }

    /// Returns the rejection message if the Pod sets a forbidden sysctl.
    pub(crate) fn rejection_message(&self, pod: &Pod) -> Option<String> {
        let spec = spec(pod);
        let shares_with_host = |namespace: &str| match namespace {
            "IPC" => spec.host_ipc == Some(true),
            "Net" => spec.host_network == Some(true),
            "User" => spec.host_users != Some(false),
            _ => false,
        };
        let requested = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
        requested.map(|sysctl| normalized(&sysctl.name)).find_map(|name| {
            let by_prefix = || self.prefixes.iter().find(|(prefix, _)| name.starts_with(prefix.as_str()));
            match self.names.get(&name).or_else(|| by_prefix().map(|(_, namespace)| namespace)) {
                None => Some(format!("forbidden sysctl: \"{name}\" not allowlisted")),
                Some(namespace) if shares_with_host(namespace) => {
                    Some(format!("forbidden sysctl: \"{name}\" not allowed with host {namespace} enabled"))
                }
                Some(_) => None,
            }
        })
    }
}

/// Converts a slash-separated name, whose parts may contain dots, to the dot-separated form.
pub(crate) fn normalized(name: &str) -> String {
    match name.find(['.', '/']) {
        Some(at) if name.as_bytes()[at] == b'/' => name
            .chars()
            .map(|c| match c {
                '/' => '.',
                '.' => '/',
                other => other,
            })
            .collect(),
        _ => name.to_owned(),
    }
}

fn namespace(name: &str) -> Option<&'static str> {
    let prefixed = || {
        [("net.", "Net"), ("fs.mqueue.", "IPC"), ("user.", "User")]
            .into_iter()
            .find(|(prefix, _)| name.starts_with(prefix))
    };
    NAMESPACED.into_iter().find(|(candidate, _)| *candidate == name).or_else(prefixed).map(|(_, namespace)| namespace)
}

fn is_valid_pattern(pattern: &str) -> bool {
    let name = pattern.strip_suffix('*').unwrap_or(pattern);
    let is_part = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit())
            && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_'))
    };
    let mut parts: Vec<&str> = name.split(['.', '/']).collect();
    if name.len() != pattern.len() && parts.last() == Some(&"") {
        parts.pop();
    }
    pattern.len() <= MAX_NAME_LENGTH && parts.into_iter().all(is_part)
}

/// The first two numbers of a kernel's release.
fn kernel_version(release: &str) -> (u32, u32) {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|digits| digits.parse().unwrap_or_default());
    (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection_message(list: &Allowlist, spec: serde_json::Value, name: &str) -> Option<String> {
        let mut spec = spec;
        spec["containers"] = serde_json::json!([]);
        spec["securityContext"] = serde_json::json!({"sysctls": [{"name": name, "value": "1"}]});
        list.rejection_message(&serde_json::from_value(serde_json::json!({"spec": spec})).unwrap())
    }

    // Expected: upstream's pkg/kubelet/sysctl/allowlist_test.go and its messages.
    #[test]
    fn safe_and_allowlisted_sysctls_are_admitted() {
        let allowed = ["kernel.msg*", "net.*"].map(str::to_owned);
        assert!(Allowlist::new("6.1.0", &["kernel.sem".to_owned()]).is_ok());
        let list = Allowlist::new("6.1.0-18-amd64", &allowed).unwrap();
        let empty_spec = || serde_json::json!({});
        for good in
            ["kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net/ipv4/tcp_rmem", "net.a.b", "kernel.msgmax"]
        {
            assert_eq!(rejection_message(&list, empty_spec(), good), None, "{good}");
        }
        let only_safe = Allowlist::new("6.1.0", &[]).unwrap();
        assert_eq!(
            rejection_message(&only_safe, empty_spec(), "kernel.core_pattern").unwrap(),
            "forbidden sysctl: \"kernel.core_pattern\" not allowlisted"
        );
        assert!(rejection_message(&only_safe, empty_spec(), "net.ipv4.ip_forward").is_some());
        assert_eq!(
            rejection_message(&only_safe, serde_json::json!({"hostNetwork": true}), "net.ipv4.tcp_syncookies").unwrap(),
            "forbidden sysctl: \"net.ipv4.tcp_syncookies\" not allowed with host Net enabled"
        );
        assert!(
            rejection_message(&only_safe, serde_json::json!({"hostIPC": true}), "kernel.shm_rmid_forced").is_some()
        );
        let old = Allowlist::new("4.4.0", &[]).unwrap();
        assert!(
            rejection_message(&old, empty_spec(), "net.ipv4.tcp_rmem").is_some(),
            "not namespaced in this kernel version"
        );
    }

    #[test]
    fn only_namespaced_sysctls_can_be_allowlisted() {
        for bad in ["kernel.core_pattern", "vm.*", "kernel.*", "*", "net.*.x", "Net.a", ""] {
            assert!(Allowlist::new("6.1.0", &[bad.to_owned()]).is_err(), "{bad}");
        }
    }
}
