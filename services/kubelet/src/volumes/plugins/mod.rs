//! The built-in volume plugins.

mod empty_dir;
mod host_path;
mod persistent;
mod projected;

use super::plugin::Plugin;
use std::path::PathBuf;
use std::sync::Arc;

/// All plugins. `local_path_dir` is `--local-path-dir`.
pub(super) fn built_in(local_path_dir: Option<PathBuf>) -> Vec<Arc<dyn Plugin>> {
    vec![
        Arc::new(projected::Files::Projected),
        Arc::new(projected::Files::ConfigMap),
        Arc::new(projected::Files::Secret),
        Arc::new(projected::Files::DownwardApi),
        Arc::new(empty_dir::EmptyDir),
        Arc::new(host_path::HostPath),
        Arc::new(persistent::NodeLocal { local_path_dir }),
    ]
}
