//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Args;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let args: Args = match trireme_service::parse() {
        Ok(args) => args,
        Err(error) => return report_startup_error("dns", &error.into()),
    };
    let host = match args.zone().and_then(|_| args.host()) {
        Ok(host) => host,
        Err(error) => return report_startup_error("dns", &error.into()),
    };
    let launcher = Launcher::new("dns", args.common.clone()).instance(host);
    launcher.run(|context| crate::run::run(args, context))
}
