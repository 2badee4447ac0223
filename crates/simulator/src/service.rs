//! The entry point of `trireme-simulator`.

use std::process::ExitCode;

use clap::Parser;
use trireme_client::{Client, ClientArgs, Config, Tasks};
use trireme_service::{CommonArgs, Context, Launcher, health::Scope, report_startup_error};

use crate::Settings;

const SERVICE: &str = "simulator";

/// Simulates nodes, whose Pods become Ready without running.
#[derive(Parser)]
#[command(name = "trireme-simulator", version)]
struct Args {
    /// Number of Nodes to register
    nodes: u8,
    /// Follow the API server's test clock
    #[arg(long)]
    enable_test_clock: bool,
    /// Provision the claims of every StorageClass
    #[arg(long)]
    provision_all_classes: bool,
    /// Say in each Node's role and OS image that no container runs
    #[arg(long)]
    mark_nodes: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Parses the command line and runs the simulator as this process.
pub fn main() -> ExitCode {
    match trireme_service::parse::<Args>() {
        Ok(args) => Launcher::new(SERVICE, args.common.clone()).run(|context| run(args, context)),
        Err(error) => report_startup_error(SERVICE, &error.into()),
    }
}

async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let client = Client::new(Config::from_args(&args.client, "kubelet")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);

    // There is no default address, since several simulators may share a machine.
    let registered = context.health.add_manual_check("nodes", Scope::Ready);
    context.serve_endpoints("", None).await?;

    let settings = Settings {
        nodes: args.nodes,
        has_test_clock: args.enable_test_clock,
        provisions_all_classes: args.provision_all_classes,
        marks_nodes: args.mark_nodes,
    };
    context.shutdown.run_until_cancelled(crate::start(&client, settings, &tasks)).await;
    registered.pass();

    context.shutdown.cancelled().await;
    Ok(())
}
