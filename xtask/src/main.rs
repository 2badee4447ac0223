//! `cargo xtask …`: every command a developer or CI runs.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool speaks to its user")]

mod build;
mod cluster;
mod conformance;
mod docker;
mod facts;
mod figures;
mod fuzz;
mod golden;
mod images;
mod ledger;
mod lint;
mod paths;
mod run;
mod setup;
mod test;
mod tools;
mod up;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Every command a developer or CI runs.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Installs what the project needs by apt and pip; running it again changes nothing.
    Setup,
    /// Builds every service and the `trireme` command.
    Build {
        /// Without optimisation.
        #[arg(long)]
        dev: bool,
    },
    /// Sets up, builds, and runs `trireme up` with the arguments given (`--help` shows which there are).
    #[command(disable_help_flag = true)]
    Up {
        /// Handed to `trireme up`, but for `--no-build`, which leaves setup and build out.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Builds the OCI archives of the pause and echo images and prints where they are.
    Images {
        /// Instead, gives the Docker Engine every image that docker-compose.yml names, without a registry.
        #[arg(long)]
        compose: bool,
    },
    /// Runs a command beside a Docker Engine of its own that has these images: a shell, say, and in it `docker compose up`. The
    /// engine's network is its own too; it and all that runs in it end with the command.
    Engine {
        /// The command.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Lints, unit tests, tests of the whole, and the golden records: what CI runs.
    Test,
    /// Formatting, clippy, dependencies that no code names, and licences.
    Lint,
    /// The tests of the whole with real kubectl and containerd.
    E2e {
        /// Handed to the test runner (a filter).
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// The tests of the whole that have a stock kube-controller-manager, kube-scheduler or kubelet in place of ours (root). Go
    /// builds them the first time, for some minutes.
    DropIn {
        /// Handed to the test runner (a filter).
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// The tests of docker-compose.yml, in a Docker Engine of their own.
    Compose {
        /// Handed to the test runner (a filter).
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Replays the golden records and holds them against the committed ledgers.
    Golden(golden::Options),
    /// Runs the upstream conformance tests against a cluster of two nodes and holds what passes against the committed ledger.
    Conformance(conformance::Options),
    /// Measures the release build on this machine (root): `node`, `workers`, `tracing`, `api`; `--help` shows more.
    #[command(disable_help_flag = true)]
    Figures {
        /// What to measure, and how.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Feeds made-up bodies, patches, selectors and expressions to the code that reads them, guided by coverage.
    Fuzz(fuzz::Options),
    /// Makes the table of facts of the built-in kinds anew from the Go modules of Kubernetes.
    Facts,
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Up { arguments } => return up::run(&arguments),
        Command::Setup => setup::with_clients(),
        Command::Build { dev } => build::services(if dev { build::Profile::Dev } else { build::Profile::Release }),
        Command::Images { compose: true } => docker::user_images(),
        Command::Images { compose: false } => {
            images::run().map(|files| files.iter().for_each(|f| println!("{}", f.display())))
        }
        Command::Engine { command } => docker::beside_engine(&command),
        Command::Test => test::all(),
        Command::Lint => lint::run(),
        Command::E2e { arguments } => test::e2e(&arguments),
        Command::DropIn { arguments } => test::drop_in(&arguments),
        Command::Compose { arguments } => test::compose(&arguments),
        Command::Golden(options) => golden::run(&options),
        Command::Conformance(options) => conformance::run(&options),
        Command::Figures { arguments } => figures::run(&arguments),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Facts => facts::run(),
    }
    .map(|()| ExitCode::SUCCESS)
}
