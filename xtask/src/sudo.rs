//! Runs single commands as root, so that everything else, and above all the build, runs as the user.

use std::{env, ffi::OsStr, process::Command};

use crate::{host, run::command};

/// Besides `TRIREME_*`, the variables that apt and `trireme up` read, and that sudo would drop.
const PRESERVED: [&str; 7] =
    ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "CNI_PATH", "RUST_LOG", "SSL_CERT_FILE", "SSL_CERT_DIR"];

/// Whether commands can run as root. sudo may ask for the user's password.
pub(crate) fn is_permitted() -> bool {
    host::is_root() || command("sudo").arg("true").status().is_ok_and(|status| status.success())
}

/// A command that runs as root.
pub(crate) fn as_root(program: impl AsRef<OsStr>) -> Command {
    if host::is_root() {
        return command(program);
    }
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let mut sudo = command("sudo");
    sudo.args(preserve_option(names)).arg(program);
    sudo
}

/// It has only names, because a command line is public and the values may be passwords.
fn preserve_option(names: impl Iterator<Item = String>) -> Option<String> {
    let is_preserved = |name: &String| name.starts_with("TRIREME_") || PRESERVED.contains(&&*name.to_uppercase());
    let names = Vec::from_iter(names.filter(is_preserved));
    (!names.is_empty()).then(|| format!("--preserve-env={}", names.join(",")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_clusters_settings_pass_through_sudo() {
        let option = |names: &str| super::preserve_option(names.split(' ').map(str::to_owned));
        assert_eq!(option("HOME PATH LD_PRELOAD"), None);
        let expected = "--preserve-env=https_proxy,TRIREME_DATABASE_URL";
        assert_eq!(option("https_proxy HOME TRIREME_DATABASE_URL").unwrap(), expected);
    }
}
