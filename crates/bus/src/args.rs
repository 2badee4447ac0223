//! The flags for connecting to the bus.

use std::path::PathBuf;

use crate::transport::NatsOptions;

/// How to reach the NATS servers; the store and the API servers take the same flags.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BusArgs {
    /// Comma-separated NATS server URLs. Without them, API servers watch the store directly.
    #[arg(long, value_name = "URL,…")]
    pub nats_url: Option<String>,
    /// CA bundle for verifying the NATS servers. Requires TLS when set.
    #[arg(long, value_name = "FILE")]
    pub nats_ca_file: Option<PathBuf>,
    /// Client certificate for NATS.
    #[arg(long, value_name = "FILE", requires = "nats_key_file")]
    pub nats_cert_file: Option<PathBuf>,
    /// Private key of --nats-cert-file.
    #[arg(long, value_name = "FILE", requires = "nats_cert_file")]
    pub nats_key_file: Option<PathBuf>,
    /// Credentials file of a NATS account.
    #[arg(long, value_name = "FILE")]
    pub nats_creds_file: Option<PathBuf>,
}

impl BusArgs {
    /// The options for a client of this name; `None` if no server is configured.
    ///
    /// Anyone who can publish on the bus can inject objects, including roles, into the API servers' caches. So a
    /// warning is logged if the connection is unauthenticated.
    #[must_use]
    pub fn options(&self, name: impl Into<String>) -> Option<NatsOptions> {
        let address = self.nats_url.clone()?;
        let identity = self.nats_cert_file.clone().zip(self.nats_key_file.clone());
        if identity.is_none() && self.nats_creds_file.is_none() && !address.contains('@') {
            tracing::warn!(
                "connecting to NATS without credentials; any client that can reach it can inject objects into the API \
                 servers' caches"
            );
        }
        Some(NatsOptions {
            address,
            name: name.into(),
            ca_file: self.nats_ca_file.clone(),
            identity,
            credentials_file: self.nats_creds_file.clone(),
        })
    }
}
