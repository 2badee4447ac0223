//! The entry point, shared by this crate's binary and the `trireme` multi-call binary.

use std::process::ExitCode;

use trireme_machinery::quantity::Quantity;
use trireme_service::{Launcher, report_startup_error};

use crate::config::FieldFlags;
use crate::host_paths::{HostPaths, Mapping};
use crate::{Config, Flags};

#[derive(clap::Parser)]
#[command(name = "trireme-kubelet", version, about = "Runs the Pods of a node over CRI v1")]
struct CommandLine {
    #[command(flatten)]
    flags: Flags,
    #[command(flatten)]
    field_flags: FieldFlags,
    /// Binary, then each argument, of the command that handles the control plane's requests to this machine's agent
    #[arg(long, value_name = "WORD")]
    agent_command: Vec<String>,
    /// Where this node has a standard path that hostPath volumes name, such as /var/log/pods=/srv/logs. Repeatable
    #[arg(long, value_name = "STANDARD=ACTUAL")]
    host_path: Vec<Mapping>,
    /// Docker configuration with registry logins for all Pods, besides the config.json in --root-dir. It may be absent
    #[arg(long, value_name = "FILE")]
    docker_config: Option<std::path::PathBuf>,
    /// Offer Pods at most this much cpu or memory, and reserve the rest of the machine. Repeatable
    #[arg(long, value_name = "RESOURCE=AMOUNT", value_parser = parse_allocatable)]
    allocatable: Vec<(String, Quantity)>,
    /// Suffix of the name of the nftables table that protects the node's loopback addresses
    #[arg(long, value_name = "SUFFIX", default_value = "", hide_default_value = true, value_parser = parse_suffix)]
    table_suffix: String,
}

fn parse_suffix(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid.then(|| text.to_owned()).ok_or("expected at most 64 letters, digits and hyphens")
}

fn parse_allocatable(text: &str) -> Result<(String, Quantity), &'static str> {
    let pair = text.split_once('=').filter(|(resource, _)| matches!(*resource, "cpu" | "memory"));
    let pair = pair.and_then(|(resource, amount)| Some((resource.to_owned(), Quantity::parse(amount).ok()?)));
    pair.filter(|(_, amount)| amount.milli_value() > 0)
        .ok_or("expected cpu or memory and an amount, such as memory=4Gi")
}

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let CommandLine { flags, field_flags, agent_command, host_path, docker_config, allocatable, table_suffix } =
        match trireme_flags::parse(trireme_flags::Component::Kubelet) {
            Ok(line) => line,
            Err(error) => return report_startup_error("kubelet", &error.into()),
        };
    let config = match Config::resolve_with(&flags, field_flags) {
        Ok(config) => {
            Config { allocatable, table_suffix, docker_config, ..config.with_host_paths(HostPaths::new(host_path)) }
        }
        Err(error) => return report_startup_error("kubelet", &error.into()),
    };
    let launcher = Launcher::new("kubelet", flags.common).instance(config.node_name.clone());
    launcher.run(|context| async move { Ok(crate::run_with_agent(context, config, agent_command).await?) })
}
