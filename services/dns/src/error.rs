//! Errors of the DNS server.

use std::net::{IpAddr, SocketAddr};

/// An error of the cluster DNS.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A flag's value is malformed.
    #[error("--{flag}={value}: {reason}")]
    Flag {
        /// The flag.
        flag: &'static str,
        /// As it was given.
        value: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The address can't be listened at.
    #[error("cannot listen at {address}: {source} (the port is --port, the address --bind-address)")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// The Service that is found by Pods is not where they ask.
    #[error(
        "the Service kube-system/kube-dns has the cluster IP {there}, but Pods are to ask {wanted} (--cluster-dns): delete \
         the Service, or name its address"
    )]
    Elsewhere {
        /// The Service's addresses.
        there: String,
        /// The one that this instance was told.
        wanted: IpAddr,
    },
    /// The API server can't be reached the way the flags say.
    #[error(transparent)]
    Client(#[from] trireme_client::Error),
    /// The harness failed.
    #[error(transparent)]
    Service(#[from] trireme_service::Error),
}
