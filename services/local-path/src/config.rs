//! Flags.

use std::path::PathBuf;

use clap::{ArgAction, Parser};
use trireme_client::ClientArgs;
use trireme_service::CommonArgs;

/// Provisions PersistentVolumes as directories of this node.
#[derive(Debug, Parser)]
#[command(name = "trireme-local-path", version)]
pub struct Args {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Name of this node
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,
    /// Directory that holds the volumes; the kubelet's --local-path-dir must be the same
    #[arg(long, value_name = "DIR")]
    pub(crate) local_path_dir: PathBuf,
    /// Serve the StorageClasses of these provisioners; the volumes always use the built-in driver
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = crate::PROVISIONER)]
    pub(crate) provisioner_names: Vec<String>,
    /// Install the StorageClass local-path and its CSIDriver; false removes them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true,
        default_missing_value = "true", action = ArgAction::Set)]
    pub(crate) default_storage_class: bool,
    /// Apply --default-storage-class; false leaves that to the provisioner of another node
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true,
        default_missing_value = "true", action = ArgAction::Set)]
    pub(crate) manage_storage_class: bool,
}
