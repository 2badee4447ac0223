//! The option `--name`, which stands for a `--state-dir` in the user's state directory.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use trireme_machine::state::StateDir;
use trireme_machinery::names;

use super::sudo;

const ID: &str = "cluster_name";
/// The commands that take the option, in each of their subcommands that has `--state-dir`.
const COMMANDS: [&str; 11] =
    ["up", "status", "down", "delete", "config", "image", "backup", "restore", "dump", "token", "rotate-keys"];
/// The paths of a node's sockets contain the name.
const MAX_LENGTH: usize = 32;

/// The parent of the named clusters' directories.
pub(crate) fn parent() -> anyhow::Result<PathBuf> {
    let configured = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || sudo::invoking_user().map(|user| user.dir).or_else(env::home_dir).map(|it| it.join(".local/state"));
    let state_home = configured.or_else(home).context("there is no home directory; set XDG_STATE_HOME")?;
    Ok(StateDir::deleted(&state_home)?.root().join("trireme"))
}

/// The name of the cluster in a directory, which need not exist.
pub(crate) fn of(directory: &Path) -> Option<String> {
    let canonical = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let name = parse(directory.file_name()?.to_str()?).ok()?;
    (canonical(directory.parent()?) == canonical(&parent().ok()?)).then_some(name)
}

fn parse(text: &str) -> Result<String, String> {
    match names::is_dns1123_label(text).is_empty() && text.len() <= MAX_LENGTH {
        true => Ok(text.to_owned()),
        false => Err(format!("expected at most {MAX_LENGTH} lowercase letters and digits, with dashes between them")),
    }
}

/// Adds the option to the commands of `trireme`.
pub(crate) fn add_option(trireme: Command) -> Command {
    fn add(command: Command) -> Command {
        let option = Arg::new(ID).long("name").value_name("NAME").value_parser(parse).conflicts_with("state_dir");
        let has_state_dir = command.get_arguments().any(|argument| argument.get_id() == "state_dir");
        match has_state_dir {
            true => command.arg(option.help("Name of the cluster, in place of --state-dir").display_order(0)),
            false => command.mut_subcommands(add),
        }
    }
    trireme.mut_subcommands(|command| if COMMANDS.contains(&command.get_name()) { add(command) } else { command })
}

/// The same command line with `--state-dir`, if it has `--name`. `matches` is the result of parsing it.
pub(crate) fn rewrite(matches: &ArgMatches, arguments: &[OsString]) -> anyhow::Result<Option<Vec<OsString>>> {
    let leaf = std::iter::successors(Some(matches), |matches| Some(matches.subcommand()?.1)).last().unwrap_or(matches);
    let Ok(Some(name)) = leaf.try_get_one::<String>(ID) else { return Ok(None) };
    let is_joined = |argument: &OsString| *argument == *format!("--name={name}");
    let start = arguments.iter().position(|it| it == "--name" || is_joined(it)).context("--name is missing")?;
    let end = if is_joined(&arguments[start]) { start } else { start + 1 };
    let mut arguments = arguments.to_vec();
    arguments.splice(start..=end, ["--state-dir".into(), parent()?.join(name).into()]);
    Ok(Some(arguments))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> anyhow::Result<Option<Vec<OsString>>> {
        let arguments = Vec::from_iter(line.split(' ').map(OsString::from));
        rewrite(&crate::command().try_get_matches_from(&arguments)?, &arguments)
    }

    #[test]
    fn a_name_becomes_a_state_directory_and_back() {
        let directory = parent().unwrap().join("dev");
        let expected = ["trireme", "config", "set", "--state-dir", directory.to_str().unwrap(), "nodes=2"];
        for line in ["trireme config set --name dev nodes=2", "trireme config set --name=dev nodes=2"] {
            assert_eq!(rewritten(line).unwrap().unwrap(), expected);
        }
        assert_eq!(of(&directory).as_deref(), Some("dev"));
        assert_eq!(of("/srv/dev".as_ref()), None);
        assert_eq!(rewritten("trireme kubeconfig --name dev").unwrap(), None);
    }

    #[test]
    fn a_name_that_is_a_path_or_comes_with_a_directory_is_rejected() {
        for options in ["--name=..", "--name=a/b", "--name=", "--name=Dev", "--name=a --state-dir=b"] {
            rewritten(&format!("trireme delete {options}")).unwrap_err();
        }
        rewritten(&format!("trireme up --name={}", "a".repeat(MAX_LENGTH + 1))).unwrap_err();
    }
}
