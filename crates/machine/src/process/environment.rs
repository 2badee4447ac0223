//! The variables that a command passes on to the processes that it plans.
//!
//! They are stored in the plan, because the agent may run under systemd, or have been started from another shell. Only
//! known ones are stored, since a user's environment holds unrelated secrets.

/// The settings of Trireme's services, containerd, NATS, Go and the system's libraries.
const PREFIXES: [&str; 10] =
    ["TRIREME_", "OTEL_", "RUST_", "MIMALLOC_", "SSL_", "PG", "CNI_", "CONTAINERD_", "RUNC_", "XTABLES_"];
const NAMES: [&str; 8] = ["PATH", "HOME", "TZ", "TMPDIR", "LD_LIBRARY_PATH", "GODEBUG", "GOGC", "GOMAXPROCS"];
/// The commands' own secrets.
const SECRETS: [&str; 2] = ["TRIREME_TOKEN", "TRIREME_DATABASE_URL"];
/// Variables that refer to the caller's session. containerd and runc create temporary files in `XDG_RUNTIME_DIR`, which
/// is deleted at logout.
const SESSION: [&str; 4] = ["XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS", "NOTIFY_SOCKET", "SYSTEMD_EXEC_PID"];

/// This process's variables that belong in a plan.
#[must_use]
pub fn capture() -> Vec<(String, String)> {
    let variables = std::env::vars_os();
    let variables = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    variables.filter(|(name, _)| is_planned(name) && !SECRETS.contains(&name.as_str())).collect()
}

fn is_planned(name: &str) -> bool {
    NAMES.contains(&name)
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || name.to_ascii_lowercase().ends_with("_proxy")
}

/// The variables of this process that a child must not inherit.
pub(crate) fn not_inherited() -> impl Iterator<Item = String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| is_planned(name) || SESSION.contains(&name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_of_the_services_are_stored() {
        assert!(
            ["https_proxy", "NO_PROXY", "OTEL_EXPORTER_OTLP_ENDPOINT", "RUST_LOG", "PATH"].into_iter().all(is_planned)
        );
        assert!(!["AWS_SECRET_ACCESS_KEY", "GITHUB_TOKEN", "XDG_RUNTIME_DIR"].into_iter().any(is_planned));
    }
}
