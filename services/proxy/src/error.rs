//! The proxy's errors.

/// An error of the proxy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The proxy mode is not supported.
    #[error("--proxy-mode={0} is not available: use nftables or iptables")]
    Mode(String),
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
    /// The configuration file can't be used.
    #[error("--config={path}: {reason}", path = path.display())]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The nft command can't be run.
    #[error("cannot run nft: {0} (install the package nftables, and run as root or with CAP_NET_ADMIN)")]
    NoNft(std::io::Error),
    /// nft rejected a script.
    #[error("nft failed: {0}")]
    Nft(String),
    /// The iptables commands can't be run.
    #[error("cannot run iptables: {0} (install the package iptables, and run as root or with CAP_NET_ADMIN)")]
    NoIptables(std::io::Error),
    /// iptables-save or iptables-restore failed.
    #[error("iptables failed: {0}")]
    Iptables(String),
    /// The conntrack command can't be run or failed.
    #[error("conntrack failed: {0}")]
    Conntrack(String),
    /// The client configuration is invalid.
    #[error(transparent)]
    Client(#[from] trireme_client::Error),
    /// An error of the shared service runtime.
    #[error(transparent)]
    Service(#[from] trireme_service::Error),
}
