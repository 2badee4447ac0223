//! The option `--state-dir`: which cluster a command works on, and whether this user may do that.

mod project;

use std::{
    env,
    ffi::OsStr,
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::bail;
use clap::{
    Arg, Command,
    builder::{PathBufValueParser, TypedValueParser, ValueParserFactory},
    parser::ValueSource,
};
use nix::unistd::Uid;
use trireme_machine::{
    shell,
    state::{STATE_DIR, StateDir},
    tilde,
};

pub(crate) use self::project::hand_over;
use super::{kubeconfig, sudo, terminal};

/// The value of `--state-dir`.
#[derive(Clone, Debug)]
pub(crate) struct StateDirArg {
    path: PathBuf,
    is_default: bool,
}

impl StateDirArg {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn is_default(&self) -> bool {
        self.is_default
    }

    /// The cluster of kubectl's current context, if neither the option nor the working directory selects one.
    fn fallback(&self) -> Option<PathBuf> {
        (self.is_default && !self.path.exists()).then(kubeconfig::current_cluster)?.map(|it| it.root().to_owned())
    }

    /// The selected directory, or else that of kubectl's current context.
    pub(crate) fn or_current(&self) -> PathBuf {
        self.fallback().unwrap_or_else(|| self.path.clone())
    }

    /// Like [`Self::or_current`], for a command that needs the cluster's keys or processes.
    pub(crate) fn find(&self) -> anyhow::Result<PathBuf> {
        let Some(current) = self.fallback() else { return check_access(&self.path).map(|()| self.path.clone()) };
        check_current_access(&current)?;
        let directory = terminal::sanitize(&current.display().to_string());
        eprintln!("note: using the cluster of kubectl's current context, in {directory}");
        Ok(current)
    }

    /// For a command that cannot be undone. It only names the cluster of the current context, because sudo drops
    /// `KUBECONFIG`, so that context may not be the one that the user sees.
    pub(crate) fn exact(&self) -> anyhow::Result<&Path> {
        if let Some(current) = self.fallback() {
            let current = shell::quoted(&current);
            bail!(
                "there is no cluster in {STATE_DIR}; for that of kubectl's current context, add --state-dir {current}"
            );
        }
        check_access(&self.path).map(|()| self.path())
    }

    /// Makes room for a new cluster outside the user's project, if the default directory would be inside it.
    pub(crate) fn prepare(&self) -> anyhow::Result<()> {
        if self.is_default { project::link(&self.path) } else { Ok(()) }
    }

    /// The cluster that was at this path before the directory or the link was deleted.
    pub(crate) fn deleted(&self) -> anyhow::Result<StateDir> {
        project::still_running(&self.path)?.map_or_else(|| StateDir::deleted(&self.path), Ok)
    }
}

/// Fails if another user has started the cluster in `directory`. The error has the command to run instead.
pub(crate) fn check_access(directory: &Path) -> anyhow::Result<()> {
    require_owner(directory, "")
}

/// Like [`check_access`], for the cluster of kubectl's current context, which the command might not find under sudo.
pub(crate) fn check_current_access(directory: &Path) -> anyhow::Result<()> {
    require_owner(directory, &format!(" --state-dir {}", shell::quoted(directory)))
}

fn require_owner(directory: &Path, flag: &str) -> anyhow::Result<()> {
    let user = Uid::effective();
    let is_another_users = match fs::metadata(directory.join("pids")) {
        Ok(metadata) => metadata.uid() != user.as_raw(),
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    if user.is_root() || !is_another_users {
        return Ok(());
    }
    // The other arguments may be secrets.
    let command = env::args_os().nth(1).unwrap_or_default();
    let rest = if env::args_os().count() > 2 { " …" } else { "" };
    bail!(
        "the cluster in {} was started by root or another user; run `sudo {} {}{rest}{flag}`",
        directory.display(),
        sudo::binary_name()?,
        command.display(),
    )
}

impl ValueParserFactory for StateDirArg {
    type Parser = Parser;

    fn value_parser() -> Parser {
        Parser
    }
}

/// Distinguishes the default from the same path on the command line.
#[derive(Clone)]
pub(crate) struct Parser;

impl TypedValueParser for Parser {
    type Value = StateDirArg;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<StateDirArg, clap::Error> {
        self.parse_ref_(command, argument, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<StateDirArg, clap::Error> {
        let path = PathBufValueParser::new().parse_ref(command, argument, value)?;
        Ok(StateDirArg { path: tilde::expand(&path), is_default: source == ValueSource::DefaultValue })
    }
}
