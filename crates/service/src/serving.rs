//! The secure port of a service that serves only health, metrics and spans.
//!
//! With a certificate it serves HTTPS on all addresses: health to anyone, and the rest to clients with a trusted
//! certificate. Without one it serves plain HTTP on loopback. With delegated authorization ([`Guard`]) it always serves
//! HTTPS, as upstream does.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args;

use crate::access::{DelegationArgs, Guard};
use crate::tls::{self, CaBundle, ClientAuth, Identity};
use crate::{Context, Error, endpoints};

/// The endpoints' server supports only HTTP/1.1.
const ALPN: &[&str] = &["http/1.1"];

/// Upstream's flags for the address, TLS and access control of the health and metrics endpoints.
#[derive(Clone, Debug, Default, Args)]
pub struct ServingArgs {
    /// Address for the health and metrics endpoints. Defaults to all interfaces with a certificate, and to 127.0.0.1
    /// without.
    #[arg(long, value_name = "IP")]
    pub bind_address: Option<IpAddr>,
    /// Serving certificate of the health and metrics endpoints. Without it they use plain HTTP on loopback, or a
    /// self-signed certificate if authentication is delegated.
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    pub tls_cert_file: Option<PathBuf>,
    /// Private key of --tls-cert-file.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    pub tls_private_key_file: Option<PathBuf>,
    /// CA of the client certificates that may read metrics and spans over HTTPS. With delegated authorization, the API
    /// server decides what those clients may read.
    #[arg(long, value_name = "FILE")]
    pub client_ca_file: Option<PathBuf>,
    /// Delegated authentication and authorization.
    #[command(flatten)]
    pub delegation: DelegationArgs,
}

impl ServingArgs {
    fn tls(&self, guard: Option<Guard>) -> Result<Option<endpoints::Tls>, Error> {
        let identity = match (&self.tls_cert_file, &self.tls_private_key_file) {
            (Some(cert), Some(key)) => Identity::from_files(cert, key)?,
            _ if guard.is_some() => Identity::self_signed(&["localhost", "127.0.0.1"])?,
            _ => return Ok(None),
        };
        let client_auth = match &self.client_ca_file {
            // The guard verifies the certificate and responds.
            _ if guard.is_some() => ClientAuth::Request,
            Some(file) => ClientAuth::Optional(CaBundle::from_file(file)?),
            None => ClientAuth::None,
        };
        let config = tls::server_config(&identity, &client_auth, ALPN)?;
        Ok(Some(endpoints::Tls { config, guard }))
    }

    fn address(&self, secure: bool) -> Result<IpAddr, Error> {
        match self.bind_address {
            Some(address) if !secure && !address.is_loopback() => Err(Error::Address {
                address: address.to_string(),
                reason:
                    "--bind-address needs --tls-cert-file and --tls-private-key-file: without them the endpoints are \
                         served on loopback addresses only"
                        .to_owned(),
            }),
            Some(address) => Ok(address),
            None if secure => Ok(Ipv4Addr::UNSPECIFIED.into()),
            None => Ok(Ipv4Addr::LOCALHOST.into()),
        }
    }
}

impl Context {
    /// Serves the endpoints in the background on this port (0 disables them), unless `--health-bind-address` overrides
    /// it. `guard` authorizes callers if the flags enable delegation. Returns the bound address.
    ///
    /// # Errors
    /// The flags conflict, a file is unusable, or the address cannot be bound.
    pub async fn serve_secure_endpoints(
        &self,
        args: &ServingArgs,
        port: u16,
        guard: Option<Guard>,
    ) -> Result<Option<SocketAddr>, Error> {
        let tls = args.tls(guard)?;
        let address = SocketAddr::new(args.address(tls.is_some())?, port);
        let address = if port == 0 { String::new() } else { address.to_string() };
        self.serve_endpoints(&address, tls).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn binds_only_to_loopback_without_a_certificate() {
        let args = |address: Option<&str>| ServingArgs {
            bind_address: address.map(|address| address.parse().unwrap()),
            ..ServingArgs::default()
        };
        assert!(args(None).address(false).unwrap().is_loopback());
        assert!(args(Some("::1")).address(false).unwrap().is_loopback());
        assert!(matches!(args(Some("0.0.0.0")).address(false), Err(Error::Address { .. })));
        assert!(args(None).address(true).unwrap().is_unspecified());
        assert_eq!(args(Some("10.0.0.1")).address(true).unwrap().to_string(), "10.0.0.1");
    }
}
