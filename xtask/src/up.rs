//! `cargo xtask up`: set up, build, run `trireme up`.

use std::{
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, ensure};

use crate::{
    build::{self, Profile},
    host::{self, Capability},
    run::command,
    setup::{self, requirements},
    sudo,
};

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
    let selection = Selection::parse(arguments);
    if selection.has_nodes() {
        // `trireme up` checks this too, but only after the build.
        ensure!(
            host::has_capability(Capability::NetAdmin)? && host::has_capability(Capability::SysAdmin)?,
            "a node needs the capabilities CAP_NET_ADMIN and CAP_SYS_ADMIN; start this container with --privileged, or \
             start the control plane alone with --nodes 0"
        );
    }
    if selection.has_nodes() && !host::is_root() {
        eprintln!(
            "xtask: sudo installs missing packages and starts the node; it may ask for your password again after the build"
        );
        ensure!(
            sudo::is_permitted(),
            "a node needs root, but sudo is missing or has refused; start the control plane alone with --nodes 0"
        );
    }
    report_missing_kubectl();
    if has("--no-build") {
        ensure!(trireme.is_file(), "nothing is built yet: run without --no-build");
    } else {
        install(&selection)?;
        eprintln!(
            "xtask: {}",
            match profile {
                _ if trireme.is_file() => "rebuilding Trireme if its sources have changed",
                Profile::Dev => "building Trireme without optimization; a first build takes several minutes",
                _ => "building Trireme; a first build takes many minutes, and far fewer with --dev",
            }
        );
        build::trireme(profile)?;
    }
    let mut up = if selection.has_nodes() { sudo::as_root(&trireme) } else { command(&trireme) };
    let is_own = |argument: &&String| ["--dev", "--no-build"].contains(&argument.as_str());
    let exit_code = exit_code(up.arg("up").args(arguments.iter().filter(|argument| !is_own(argument))))?;
    // The build has scrolled the first report away.
    if exit_code == ExitCode::SUCCESS && !has("--no-build") {
        report_missing_kubectl();
    }
    Ok(exit_code)
}

/// Installs what the build and the cluster need. The control plane alone needs no root, so it never uses sudo.
fn install(selection: &Selection<'_>) -> anyhow::Result<()> {
    if !selection.has_nodes() {
        return setup::check(&[requirements::STATIC_LIBC]);
    }
    setup::install_with_sudo(&[vec![requirements::STATIC_LIBC], requirements::for_components(&selection.only)].concat())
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
                _ => {}
            }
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
    fn propagates_the_exit_code() {
        for (script, code) in
            [("exit 0", ExitCode::SUCCESS), ("exit 7", ExitCode::from(7)), ("kill -9 $$", ExitCode::FAILURE)]
        {
            assert_eq!(exit_code(Command::new("sh").args(["-c", script])).unwrap(), code, "{script}");
        }
    }
}
