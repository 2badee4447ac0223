//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Config;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let config: Config = match trireme_flags::parse(trireme_flags::Component::Scheduler) {
        Ok(config) => config,
        Err(error) => return report_startup_error("scheduler", &error.into()),
    };
    let file = config.common.config.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
    Launcher::new("scheduler", config.common.clone()).run(|context| async move {
        if file.is_some_and(|text| text.contains("kubescheduler.config.k8s.io/")) {
            tracing::warn!("--config has no effect: a KubeSchedulerConfiguration is not supported by Trireme");
        }
        Ok(crate::run(context, config).await?)
    })
}
