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

use anyhow::{Context as _, bail};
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

pub(crate) use self::project::{hand_over, link_parents};
use super::{kubeconfig, names, sudo, terminal};
use crate::rootless;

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

    /// Like [`Self::or_current`], for a command that needs the cluster's keys or processes. It [enters](rootless::enter)
    /// the cluster's namespaces.
    pub(crate) fn find(&self) -> anyhow::Result<PathBuf> {
        let Some(current) = self.fallback() else { return self.exact().map(Path::to_owned) };
        check_current_access(&current)?;
        rootless::enter(&current)?;
        let directory = terminal::sanitize(&current.display().to_string());
        eprintln!("note: using the cluster of kubectl's current context, in {directory}");
        Ok(current)
    }

    /// Like [`Self::find`], for a command that cannot be undone.
    pub(crate) fn exact(&self) -> anyhow::Result<&Path> {
        rootless::enter(self.explicit()?).map(|()| self.path())
    }

    /// It only names the cluster of the current context, because sudo drops `KUBECONFIG`, so that context may not be the
    /// one that the user sees.
    pub(crate) fn explicit(&self) -> anyhow::Result<&Path> {
        if let Some(current) = self.fallback() {
            bail!(
                "there is no cluster in {STATE_DIR}; for that of kubectl's current context, add {}",
                option(&current)
            );
        }
        check_access(&self.path).map(|()| self.path())
    }

    /// Makes room for a new cluster outside the user's project, if its nodes' files would be inside it.
    pub(crate) fn prepare(&self, is_rootless: bool) -> anyhow::Result<()> {
        match self.path.parent().filter(|_| names::of(&self.path).is_some()) {
            Some(parent) => sudo::create_dir_all(parent).with_context(|| parent.display().to_string()),
            None if self.is_default => project::link(&self.path, is_rootless),
            None => Ok(()),
        }
    }

    /// The cluster that was at this path before the directory or the link was deleted.
    pub(crate) fn deleted(&self) -> anyhow::Result<StateDir> {
        project::still_running(&self.path)?.map_or_else(|| StateDir::deleted(&self.path), Ok)
    }
}

/// The option that selects the cluster in `directory`.
pub(crate) fn option(directory: &Path) -> String {
    names::of(directory)
        .map_or_else(|| format!("--state-dir {}", shell::quoted(directory)), |name| format!("--name {name}"))
}

/// That option for a suggested command, after a space. It is empty for the default.
pub(crate) fn flag(state: &StateDir) -> String {
    names::of(state.root()).map_or_else(|| shell::state_dir_flag(state), |name| format!(" --name {name}"))
}

/// Fails if another user has started the cluster in `directory`. The error has the command to run instead.
pub(crate) fn check_access(directory: &Path) -> anyhow::Result<()> {
    require_owner(directory, "")
}

/// Like [`check_access`], for the cluster of kubectl's current context, which the command might not find under sudo.
pub(crate) fn check_current_access(directory: &Path) -> anyhow::Result<()> {
    require_owner(directory, &format!(" {}", option(directory)))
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
