//! `cargo xtask up`: set up, build, run `trireme up`.

mod checks;

use std::{
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, bail, ensure};

use crate::{
    build::{self, Profile},
    host,
    run::command,
    setup::{self, requirements},
    sudo,
};

const OWN_OPTIONS: [&str; 2] = ["--dev", "--no-build"];
/// The options of `trireme up` that mean the same with simulated nodes. Any other one is about real nodes.
const CONTROL_PLANE_OPTIONS: [&str; 17] = [
    "--api-name",
    "--api-port",
    "--controllers",
    "--database-url",
    "--examples",
    "--foreground",
    "--keep-options",
    "--manifests",
    "--name",
    "--no-console",
    "--no-examples",
    "--no-metrics-server",
    "--no-recorder",
    "--otlp",
    "--state-dir",
    "--store-members",
    "--zone",
];
/// The services that run with simulated nodes too, as `--set` names them.
const CONTROL_PLANE_SERVICES: [&str; 6] = ["apiserver", "console", "controllers", "recorder", "scheduler", "store"];

/// Sets up a bare machine, and then runs `trireme up`, passing on its output and exit code unchanged.
///
/// # Errors
/// A step before `trireme up` fails.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<ExitCode> {
    setup::require_linux()?;
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let profile = if has("--dev") { Profile::Dev } else { Profile::Release };
    let trireme = profile.directory().join("trireme");
    if has("--help") || has("-h") {
        return help(&trireme);
    }

    let must_build = !has("--no-build");
    ensure!(must_build || trireme.is_file(), "nothing is built yet: run without --no-build");

    // `trireme up` checks the host too, but only after the build.
    let selection = Selection::parse(arguments);
    let build_obstacles = if must_build { checks::of_build(profile)? } else { Vec::new() };
    let may_install = must_build && build_obstacles.is_empty();
    let node_obstacles = if selection.has_nodes() { checks::of_nodes(&selection, may_install)? } else { Vec::new() };
    let nodes = choose_nodes(&selection, &build_obstacles, &node_obstacles)?;
    report_fallback(nodes, &node_obstacles);
    report_missing_kubectl();

    if must_build {
        build(profile, nodes)?;
    }

    let mut up = if nodes == Nodes::Real { sudo::as_root(&trireme) } else { command(&trireme) };
    up.arg("up").args(arguments.iter().filter(|argument| !OWN_OPTIONS.contains(&argument.as_str())));
    if nodes == Nodes::SimulatedInstead {
        up.arg("--simulated-nodes");
    }
    let exit_code = exit_code(&mut up)?;

    // The build and the start have scrolled the first reports away.
    if exit_code == ExitCode::SUCCESS {
        report_fallback(nodes, &node_obstacles);
        if must_build {
            report_missing_kubectl();
        }
    }
    Ok(exit_code)
}

/// The nodes that the cluster gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Nodes {
    Real,
    /// The options ask for no real node.
    NoneNeeded,
    /// The host cannot run a real one, and no option insists on it.
    SimulatedInstead,
}

/// Fails with every obstacle, unless simulated nodes avoid them all.
fn choose_nodes(selection: &Selection<'_>, of_build: &[String], of_nodes: &[String]) -> anyhow::Result<Nodes> {
    if !of_build.is_empty() {
        bail!("cannot start Trireme here:{}", list(&[of_build, of_nodes].concat()));
    }
    if !selection.has_nodes() {
        return Ok(Nodes::NoneNeeded);
    }
    if of_nodes.is_empty() {
        return Ok(Nodes::Real);
    }
    ensure!(
        !selection.has_node_option,
        "cannot start nodes:{}\nUse --simulated-nodes for a cluster whose Pods become Ready without running, or \
         --nodes 0 for only the control plane.",
        list(of_nodes)
    );
    Ok(Nodes::SimulatedInstead)
}

fn list(lines: &[String]) -> String {
    String::from_iter(lines.iter().map(|line| format!("\n  - {line}")))
}

fn report_fallback(nodes: Nodes, obstacles: &[String]) {
    if nodes == Nodes::SimulatedInstead {
        eprintln!(
            "\nxtask: using --simulated-nodes, so no container runs. A real node cannot start here:{}\n",
            list(obstacles)
        );
    }
}

/// A cluster without real nodes needs no root, so its build never uses sudo.
fn build(profile: Profile, nodes: Nodes) -> anyhow::Result<()> {
    if nodes == Nodes::Real {
        setup::install_with_sudo(&[requirements::STATIC_LIBC])?;
    } else {
        setup::install(&[requirements::STATIC_LIBC])?;
    }

    eprintln!(
        "xtask: {}",
        match profile {
            _ if profile.directory().join("trireme").is_file() => "rebuilding Trireme if its sources have changed",
            Profile::Dev => "building Trireme without optimization; a first build takes up to 15 minutes on two cores",
            _ => "building Trireme; a first build takes many minutes, and far fewer with --dev",
        }
    );
    build::trireme(profile)
}

fn report_missing_kubectl() {
    if host::find("kubectl").is_none() {
        println!("kubectl is not in PATH; to install it, see https://kubernetes.io/docs/tasks/tools/");
    }
}

/// Prints the options of `trireme up` if it is built, and those that xtask adds.
fn help(trireme: &Path) -> anyhow::Result<ExitCode> {
    let exit_code = if trireme.is_file() {
        exit_code(command(trireme).args(["up", "--help"]))?
    } else {
        println!(
            "Install missing packages, build Trireme, and run `trireme up`.\n\n\
             Usage: cargo xtask up [OPTIONS]\n\n\
             The options of `trireme up` are in docs/start/up.md. They are listed here once `cargo xtask build` has built it."
        );
        ExitCode::SUCCESS
    };
    println!("\nOptions of `cargo xtask up`:");
    println!("      --dev\n          Build without optimization, which compiles faster and runs slower");
    println!("      --no-build\n          Skip setup and build");
    Ok(exit_code)
}

/// Runs a command that reports its own errors, and returns its exit code.
fn exit_code(command: &mut Command) -> anyhow::Result<ExitCode> {
    let status = command.status().with_context(|| format!("cannot run {command:?}"))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// The arguments of `trireme up` that decide what to install. `trireme` validates them once it is built.
#[derive(Default)]
struct Selection<'a> {
    only: Vec<&'a str>,
    zero_nodes: bool,
    /// Whether an option says which nodes to start, or how.
    has_node_option: bool,
}

impl<'a> Selection<'a> {
    fn parse(arguments: &'a [String]) -> Self {
        let mut selection = Self::default();
        let mut args = arguments.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            let (option, inline) = arg.split_once('=').map_or((arg, None), |(option, value)| (option, Some(value)));
            let mut value = || inline.or_else(|| args.next()).unwrap_or_default();
            match option {
                "--only" => selection.only.extend(value().split(',')),
                "--nodes" => selection.zero_nodes = value().parse() == Ok(0_u8),
                "--simulated-nodes" => selection.zero_nodes = true,
                "--set" if CONTROL_PLANE_SERVICES.contains(&value().split('.').next().unwrap_or_default()) => continue,
                _ if OWN_OPTIONS.contains(&option) || CONTROL_PLANE_OPTIONS.contains(&option) => continue,
                // The value of another option.
                _ if !option.starts_with("--") => continue,
                _ => {}
            }
            selection.has_node_option = true;
        }
        selection
    }

    fn has_nodes(&self) -> bool {
        !self.zero_nodes
            && (self.only.is_empty()
                || self.only.iter().any(|component| requirements::NODE_COMPONENTS.contains(component)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_nodes_from_the_arguments() {
        let has_nodes =
            |line: &str| Selection::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).has_nodes();
        for line in [
            "",
            "--nodes 2",
            "--nodes=10",
            "--no-build --set x.nodes=0",
            "--api-port 0",
            "--only store --only=dns,proxy",
        ] {
            assert!(has_nodes(line), "{line}");
        }
        for line in
            ["--nodes 0", "--no-build --nodes=0", "--only store,apiserver", "--only=store", "--only kubelet --nodes 0"]
        {
            assert!(!has_nodes(line), "{line}");
        }
    }

    #[test]
    fn only_a_command_that_says_nothing_of_nodes_falls_back_to_simulated_ones() {
        let choose = |line: &str, of_build: &[&str], of_nodes: &[&str]| {
            let owned = |words: &[&str]| Vec::from_iter(words.iter().map(ToString::to_string));
            let arguments = owned(&Vec::from_iter(line.split_whitespace()));
            choose_nodes(&Selection::parse(&arguments), &owned(of_build), &owned(of_nodes))
        };

        for line in ["", "--dev --name dev --controllers=4", "--set apiserver.v=2 --examples"] {
            assert_eq!(choose(line, &[], &[]).unwrap(), Nodes::Real, "{line}");
            assert_eq!(choose(line, &[], &["no sudo"]).unwrap(), Nodes::SimulatedInstead, "{line}");
        }
        for line in ["--nodes 1", "--ingress", "--config c.yaml", "--set=kubelet.max-pods=9", "--only kubelet"] {
            let refusal = choose(line, &[], &["no sudo"]).unwrap_err().to_string();
            assert!(refusal.contains("no sudo") && refusal.contains("--simulated-nodes"), "{line}: {refusal}");
        }
        for line in ["--nodes 0", "--simulated-nodes", "--simulated-nodes 3"] {
            assert_eq!(choose(line, &[], &[]).unwrap(), Nodes::NoneNeeded, "{line}");
        }

        let refusal = choose("", &["no memory", "no disk"], &["no sudo"]).unwrap_err().to_string();
        assert!(refusal.ends_with("\n  - no memory\n  - no disk\n  - no sudo"), "{refusal}");
    }

    #[test]
    fn propagates_the_exit_code() {
        for (script, code) in
            [("exit 0", ExitCode::SUCCESS), ("exit 7", ExitCode::from(7)), ("kill -9 $$", ExitCode::FAILURE)]
        {
            assert_eq!(exit_code(Command::new("sh").args(["-c", script])).unwrap(), code, "{script}");
        }
    }
}
