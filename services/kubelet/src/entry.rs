//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::config::{Config, Flags};

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let flags: Flags = match trireme_flags::parse(trireme_flags::Component::Kubelet) {
        Ok(flags) => flags,
        Err(error) => return report_startup_error("kubelet", &error.into()),
    };
    let config = match Config::resolve(&flags) {
        Ok(config) => config,
        Err(error) => return report_startup_error("kubelet", &error.into()),
    };

    let launcher = Launcher::new("kubelet", flags.common).instance(config.node_name.clone());
    launcher.run(|context| async move { Ok(crate::run::run(context, config).await?) })
}
