//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_service::{Launcher, report_startup_error};

use crate::Config;

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let mut config = match trireme_flags::parse_with_values::<Config>(trireme_flags::Component::ApiServer) {
        Ok((config, flag_values)) => Config { flag_values, ..config },
        Err(error) => return report_startup_error("apiserver", &error.into()),
    };
    // kube-apiserver has one port, so a tool that starts several of them varies only that.
    let arguments = trireme_service::args::with_config(std::env::args_os().collect()).unwrap_or_default();
    let is_set = |flag| arguments.iter().any(|argument| argument.to_string_lossy().starts_with(flag));
    config.may_move_resources_port = is_set("--secure-port") && !is_set("--resources-port");
    Launcher::new("apiserver", config.process_args()).run(|context| crate::server::run(config, context))
}
