//! Errors of the DNS server.

use std::net::{IpAddr, SocketAddr};

/// An error of the cluster DNS.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A flag's value is malformed.
    #[error("--{flag}={value}: {reason}")]
    Flag {
        /// The flag.
        flag: &'static str,
        /// The invalid value.
        value: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The address cannot be bound.
    #[error("cannot listen on {address}: {source} (see --bind-address and --port)")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// Cluster IP mismatch: the DNS Service's cluster IP is not the address that Pods query.
    #[error(
        "the Service kube-system/kube-dns has the cluster IP {actual}, but Pods are configured to use {wanted} (--cluster-dns): delete \
         the Service, or specify its address"
    )]
    ClusterIpMismatch {
        /// The Service's actual cluster IPs.
        actual: String,
        /// The expected cluster IP (`--cluster-dns`).
        wanted: IpAddr,
    },
    /// The API server cannot be reached as configured.
    #[error(transparent)]
    Client(#[from] trireme_client::Error),
    /// An error of the shared service runtime.
    #[error(transparent)]
    Service(#[from] trireme_service::Error),
}
