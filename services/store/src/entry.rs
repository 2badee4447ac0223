//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Config;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let config: Config = match trireme_flags::parse(trireme_flags::Component::Store) {
        Ok(config) => config,
        Err(error) => return report_startup_error("store", &error.into()),
    };
    if let Some(file) = &config.export_snapshot {
        return match crate::export::run(&config.data_dir(), file) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => report_startup_error("store", &error.into()),
        };
    }
    let launcher = Launcher::new("store", config.common.clone()).instance(config.name.clone());
    launcher.run(|context| async move {
        for gate in config.tuning_gates() {
            tracing::warn!("feature gate {gate} has no effect: it only tunes etcd's performance");
        }
        Ok(crate::serve::run(config, context).await?)
    })
}
