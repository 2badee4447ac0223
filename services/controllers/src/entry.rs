//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Config;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let config: Config = match trireme_flags::parse(trireme_flags::Component::Controllers) {
        Ok(config) => config,
        Err(error) => return report_startup_error("controllers", &error.into()),
    };
    Launcher::new("controllers", config.common.clone()).run(|context| crate::run(config, context))
}
