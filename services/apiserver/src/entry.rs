//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Config;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let config: Config = match trireme_service::parse() {
        Ok(config) => config,
        Err(error) => return report_startup_error("apiserver", &error.into()),
    };
    Launcher::new("apiserver", config.process_args()).run(|context| crate::run(config, context))
}
