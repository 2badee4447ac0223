//! Keys and certificates: the CAs of a cluster and every identity in it.
//!
//! A cluster has three CAs, so that a certificate from one is useless where another is trusted:
//!
//! | file | signs |
//! |---|---|
//! | `ca.crt` | the API server, components, kubelets, users |
//! | `store-ca.crt` | store members, the API server as their client, the operator |
//! | `front-proxy-ca.crt` | the API server as a client of aggregated API servers |
//!
//! Names follow Kubernetes' PKI conventions (`system:kube-scheduler`, `system:node:<name>` in `system:nodes`,
//! `system:masters`), so upstream's RBAC defaults apply. Generation is idempotent: valid files are left alone,
//! and a certificate that is not valid yet, expires within thirty days or lacks a required address is reissued for the
//! same key.
//!
//! Invariants: private keys are written with mode 0600, each file atomically; this crate makes no network calls.

mod ca;
mod encryption;
mod error;
mod files;
mod identity;
pub mod jwt_provider;
mod keys;
mod kubeconfig;
mod layout;
mod request;
pub mod rotation;

pub use ca::Ca;
pub use error::Error;
pub use identity::{CaName, Identity, Usage};
pub use keys::private_key;
pub use kubeconfig::{Credentials, Kubeconfig};
pub use layout::{Pair, Pki};
pub use request::{Name, Request, SigningOptions};

/// The name in the console's certificate.
pub const CONSOLE_NAME: &str = "trireme-console.kube-system.svc";
