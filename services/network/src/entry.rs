//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Args;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let args: Args = match trireme_service::parse() {
        Ok(args) => args,
        Err(error) => return report_startup_error("network", &error.into()),
    };
    let node = match args.check().and_then(|()| args.node_name()) {
        Ok(node) => node,
        Err(error) => return report_startup_error("network", &error.into()),
    };
    let launcher = Launcher::new("network", args.common.clone()).instance(node);
    launcher.run(|context| crate::run::run(args, context))
}
