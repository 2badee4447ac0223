//! The serving flags, named as in upstream's aggregated API servers.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

/// The flags of an aggregated API server, except `--secure-port`, whose default is each server's own.
#[derive(Debug, clap::Args)]
pub struct AggregationArgs {
    /// Address to serve the API on
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED))]
    pub(crate) bind_address: IpAddr,
    /// Address at which API servers reach this server [default: --bind-address, else the default route's source
    /// address]
    #[arg(long, value_name = "IP")]
    pub(crate) advertise_address: Option<IpAddr>,
    /// Serving certificate, valid for this server's Service in kube-system
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert_file: PathBuf,
    /// Key of --tls-cert-file
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_private_key_file: PathBuf,
    /// CA that signs --tls-cert-file; published as the APIServices' caBundle
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca_file: PathBuf,
    /// CA that signs the API servers' front proxy certificates
    #[arg(long, value_name = "FILE")]
    pub(crate) requestheader_client_ca_file: PathBuf,
    /// Common names that front proxy certificates may have; any if empty
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) requestheader_allowed_names: Vec<String>,
}
