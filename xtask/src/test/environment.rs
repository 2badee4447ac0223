//! Keeps the developer's environment away from the tests, and the tests away from the developer's cluster and collector.

use std::{env, ffi::OsStr, process::Command};

/// The starts of the variables that name the developer's own cluster, collector or database.
const OWN_SERVICES: [&str; 8] = [
    "KUBECONFIG",
    "KUBERNETES_SERVICE_",
    "OTEL_",
    "TRIREME_CONSOLE",
    "TRIREME_DATABASE_URL",
    "TRIREME_JAEGER",
    "TRIREME_NODES_DIR",
    "TRIREME_TOKEN",
];
/// A test's own servers are not behind a proxy, and its network has no route to one.
const PROXIES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"];
/// Tests create Unix sockets in temporary directories, and the path of a socket has at most 107 bytes.
const MAX_TMPDIR_LEN: usize = 24;

/// Removes the variables that a process under test must not inherit.
pub(crate) fn clean(command: &mut Command) {
    for (name, value) in env::vars_os() {
        if is_harmful(&name, &value) {
            command.env_remove(name);
        }
    }
}

/// Passes the proxies on after all, to a test that downloads.
pub(super) fn restore_proxies(command: &mut Command) {
    command.envs(env::vars_os().filter(|(name, _)| is_proxy(name)));
}

fn is_harmful(name: &OsStr, value: &OsStr) -> bool {
    let text = name.to_string_lossy();
    if text == "TMPDIR" {
        return value.len() > MAX_TMPDIR_LEN;
    }
    is_proxy(name) || OWN_SERVICES.iter().any(|start| text.starts_with(start))
}

fn is_proxy(name: &OsStr) -> bool {
    PROXIES.iter().any(|proxy| name.eq_ignore_ascii_case(proxy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_for_the_tests_reach_them() {
        let is_removed = |name: &str, value: &str| is_harmful(name.as_ref(), value.as_ref());

        for name in ["https_proxy", "HTTP_PROXY", "KUBECONFIG", "OTEL_EXPORTER_OTLP_ENDPOINT", "TRIREME_JAEGER"] {
            assert!(is_removed(name, "x"), "{name}");
        }
        for name in ["GOPROXY", "PROPTEST_CASES", "RUST_BACKTRACE", "TRIREME_GOLDEN", "TRIREME_SEED"] {
            assert!(!is_removed(name, "x"), "{name}");
        }

        assert!(!is_removed("TMPDIR", "/run/user/1000"));
        assert!(is_removed("TMPDIR", "/home/someone/.cache/a-tool/tmp"));
    }
}
