//! The agent's errors.

use std::path::PathBuf;

/// An error of the network agent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A flag's value is malformed.
    #[error("--{flag}={value}: {reason}")]
    Flag {
        /// The flag.
        flag: &'static str,
        /// The value as given.
        value: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A command can't be run.
    #[error("cannot run {command}: {source} (install the package {package})")]
    Command {
        /// The command.
        command: &'static str,
        /// The Debian package that provides it.
        package: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A command failed.
    #[error("{command}: {reason}")]
    Failed {
        /// The command with its arguments.
        command: String,
        /// Its error output.
        reason: String,
    },
    /// A file can't be read or written.
    #[error("{path}: {source}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A required CNI plugin is missing.
    #[error("{path} is missing: Pods can't be connected (install the package containernetworking-plugins, or set --cni-bin-dir)", path = .0.display())]
    NoPlugin(PathBuf),
    /// Policies do not see the packets that stay on the bridge.
    #[error("NetworkPolicies are not enforced between the Pods of this node: run `modprobe br_netfilter` on the host")]
    NoBridgeFiltering,
    /// The client configuration is invalid.
    #[error(transparent)]
    Client(#[from] trireme_client::Error),
    /// An error of the shared service runtime.
    #[error(transparent)]
    Service(#[from] trireme_service::Error),
}
