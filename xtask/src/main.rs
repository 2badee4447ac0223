//! `cargo xtask …`: every command a developer or CI runs.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool prints")]

mod bench;
mod book;
mod build;
mod cluster;
mod conformance;
mod diagnosis;
mod dist;
mod docker;
mod envtest;
mod facts;
mod faults;
mod fuzz;
mod golden;
mod host;
mod images;
mod install_test;
mod lint;
mod netns;
mod pass_list;
mod paths;
mod pgo;
mod programs;
mod release;
#[cfg(test)]
mod repository;
mod run;
mod setup;
mod sudo;
mod test;
mod tools;
mod up;
mod verify;
mod vm;
mod watchdog;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Build, run and test Trireme.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install any missing packages and tools that a cluster and the end-to-end tests need.
    Setup,
    /// Build all services and the `trireme` CLI.
    Build {
        /// Build without optimization.
        #[arg(long)]
        dev: bool,
    },
    /// Install missing packages, build, and run `trireme up`; see `up --help`.
    #[command(disable_help_flag = true)]
    Up {
        /// Arguments for `trireme up`; `--dev` builds without optimization, and `--no-build` skips setup and build.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build the OCI archives of the pause and echo images and print their paths.
    Images {
        /// Instead, build all images of docker-compose.yml into your Docker Engine, without a registry.
        #[arg(long)]
        compose: bool,
    },
    /// Run a command against a temporary, isolated Docker Engine that has the Compose images (root).
    Engine {
        /// The command to run, such as `bash`.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Run the test suites; `--core` needs only Rust and Python.
    Test(test::Options),
    /// Run a share of the `slow` suite, so that several machines can divide it (root, Go).
    Slow {
        /// Which of how many shares, such as 1/4.
        #[arg(long, value_name = "K/N", default_value = "1/1")]
        partition: test::slow::Partition,
    },
    /// Run the linters for Rust, Python, TypeScript, shell, Go and the workflows, and the license and link checks.
    Lint,
    /// Run the end-to-end tests with kubectl and containerd (root).
    E2e {
        /// Arguments for nextest, such as a test name filter.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run end-to-end tests with etcdctl, and with upstream's components swapped in (root).
    DropIn {
        /// Arguments for nextest, such as a test name filter.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Test docker-compose.yml in a temporary Docker Engine (root).
    Compose {
        /// Arguments for nextest, such as a test name filter.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build or test the node image for kind (Go).
    #[command(subcommand)]
    Kind(docker::kind::Action),
    /// Run controller-runtime's own test suites on `trireme envtest` (Go).
    Envtest,
    /// Run third-party operators and add-ons on clusters with real Pods (root, Go); `programs --help` lists them.
    #[command(disable_help_flag = true)]
    Programs {
        /// The programs and options.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Inject faults into real store processes, and check linearizability and watches (root, Go).
    Faults(faults::Options),
    /// Generate and record the faults against which `trireme why` is tested (root); see `diagnosis --help`.
    #[command(disable_help_flag = true)]
    Diagnosis {
        /// The applications and options.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Replay cases recorded from Kubernetes and etcd; fail if one that is listed as passing differs.
    Golden(golden::Options),
    /// Run the Kubernetes conformance tests; fail if one that is listed as passing fails.
    Conformance(conformance::Options),
    /// Run every test that CI leaves out, on one release build; resumable (root, Go).
    Verify(verify::Options),
    /// Benchmark the release build (root); `bench --help` lists the benchmarks.
    #[command(disable_help_flag = true)]
    Bench {
        /// Measure the release archive's build, with link-time optimization. Precedes the benchmark's name.
        #[arg(long)]
        dist: bool,
        /// Like --dist, and optimized with the profile that `cargo xtask pgo` recorded.
        #[arg(long)]
        pgo: bool,
        /// The benchmark and its options.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Fuzz the parsers of request bodies, patches, selectors and CEL expressions.
    Fuzz(fuzz::Options),
    /// Render the documentation with mdBook, check its links, and print the path of its first page.
    Book(book::Options),
    /// Regenerate the reference of commands, flags and the cluster specification in docs/reference.
    Reference,
    /// Regenerate the built-in kinds' schema table, crates/kinds/facts.txt, from the Kubernetes Go modules.
    Facts,
    /// Record the flags, protocols, metrics, JSON keys and Compose names that later builds are compared with (root).
    RecordRelease,
    /// Record the profile for `dist --pgo` from an instrumented control plane, and print its path.
    Pgo,
    /// Build the release archive, the Debian package and the install script, and print the archive's path.
    Dist(dist::Options),
    /// Install Trireme in each documented way, and run the example with each (root).
    InstallTest(install_test::Options),
    /// Run the Dockerfile's compile stages on locally built substitutes for its base images (root, Go).
    Dockerfile(docker::compile::Options),
    /// Test the release archive in an emulated VM with systemd, cgroup v2 and Docker (root, Go).
    Vm {
        /// Control the VM instead: build, start, run COMMAND or stop.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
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
        Command::Setup => setup::install_e2e_prerequisites(),
        Command::Build { dev } => build::services(if dev { build::Profile::Dev } else { build::Profile::Release }),
        Command::Images { compose: true } => docker::build_user_images(),
        Command::Images { compose: false } => {
            images::run().map(|files| files.iter().for_each(|f| println!("{}", f.display())))
        }
        Command::Engine { command } => docker::run_with_engine(&command),
        Command::Test(options) => test::run_suites(&options),
        Command::Slow { partition } => test::prepare_slow().and_then(|()| partition.run()),
        Command::Lint => test::lint(),
        Command::E2e { arguments } => test::e2e(&arguments),
        Command::DropIn { arguments } => test::drop_in(&arguments),
        Command::Compose { arguments } => test::compose(&arguments),
        Command::Kind(action) => docker::kind::run(&action),
        Command::Envtest => envtest::run(),
        Command::Programs { arguments } => programs::run(&arguments),
        Command::Faults(options) => faults::run(&options),
        Command::Diagnosis { arguments } => diagnosis::run(&arguments),
        Command::Golden(options) => golden::run(&options),
        Command::Conformance(options) => conformance::run(&options),
        Command::Verify(options) => verify::run(&options),
        Command::Bench { pgo: true, arguments, .. } => bench::run(build::Profile::Pgo, &arguments),
        Command::Bench { dist: true, arguments, .. } => bench::run(build::Profile::Dist, &arguments),
        Command::Bench { arguments, .. } => bench::run(build::Profile::Release, &arguments),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Book(options) => book::build(&options).map(|page| println!("{}", page.display())),
        Command::Reference => test::update_reference(),
        Command::Facts => facts::run(),
        Command::RecordRelease => release::record(),
        Command::Pgo => pgo::record().map(|profile| println!("{}", profile.display())),
        Command::Dist(options) => dist::run(&options).map(|archive| println!("{}", archive.display())),
        Command::InstallTest(options) => install_test::run(&options),
        Command::Dockerfile(options) => docker::compile::run(&options),
        Command::Vm { arguments } => vm::run(&arguments),
    }
    .map(|()| ExitCode::SUCCESS)
}
