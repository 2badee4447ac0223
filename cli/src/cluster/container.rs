//! `trireme container`: the entry point of the `cluster` image. It prepares the container, and becomes
//! `trireme up --foreground`.

use std::{fs, os::unix::process::CommandExt as _};

use anyhow::Context as _;
use nix::mount::{MsFlags, mount};
use trireme_machine::{binaries, host, multicall, state::RUN_DIR};

use crate::up::container;

const STATE_DIR: &str = "/var/lib/trireme";
const MANIFESTS_DIR: &str = "/etc/trireme/manifests";
/// A reboot empties these, but the restart of a container does not.
const RUNTIME_DIRS: [&str; 3] = [RUN_DIR, "/run/containerd", "/run/netns"];

/// The command line.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Options {
    /// Options of `trireme up`.
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let is_privileged = !host::capabilities::lacking_for_nodes()?.contains(&"CAP_SYS_ADMIN");
    if is_privileged {
        prepare_for_nodes().context("failed to prepare the container for nodes, which need --privileged")?;
    } else {
        eprintln!("The container is not privileged, so it runs only the control plane.");
    }
    let mut up = binaries::plain_command(multicall::current_binary()?);
    up.args(["up", "--foreground"]).args(defaults(&options.arguments, is_privileged)).args(&options.arguments);
    Err(up.exec().into())
}

fn prepare_for_nodes() -> anyhow::Result<()> {
    for directory in RUNTIME_DIRS {
        fs::create_dir_all(directory).context(directory)?;
        mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some("mode=755")).context(directory)?;
    }
    container::share_mounts()?;
    container::delegate_cgroups()?;
    // For private registries. The Dockerfile has the same command for `trireme node`.
    let certificates = "find -L /usr/share/ca-certificates /usr/local/share/ca-certificates -type f -name '*.crt' \
                        -exec grep -ah '' {} + >/etc/ssl/certs/ca-certificates.crt";
    host::run("sh", &["-c", certificates]).map(drop)
}

/// The options of `up` that differ in a container, unless the user has specified them.
fn defaults(arguments: &[String], is_privileged: bool) -> Vec<String> {
    let has = |flag: &str| arguments.iter().any(|argument| argument.split('=').next() == Some(flag));
    let defaults = [
        (format!("--state-dir={STATE_DIR}"), !has("--state-dir")),
        ("--no-examples".to_owned(), !has("--examples") && !has("--no-examples")),
        (format!("--manifests={MANIFESTS_DIR}"), !has("--config") && !has("--manifests")),
        ("--nodes=0".to_owned(), !is_privileged && !has("--config") && !has("--nodes") && !has("--simulated-nodes")),
    ];
    defaults.into_iter().filter_map(|(flag, applies)| applies.then_some(flag)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_yield_to_the_users_options() {
        let defaults = |arguments: &[&str]| defaults(&Vec::from_iter(arguments.iter().map(|it| (*it).into())), false);
        assert!(defaults(&[]).contains(&"--nodes=0".to_owned()));
        assert_eq!(defaults(&["--nodes", "2", "--manifests=/m", "--examples"]), ["--state-dir=/var/lib/trireme"]);
        assert_eq!(defaults(&["--config=/c", "--state-dir", "/s"]), ["--no-examples"]);
    }
}
