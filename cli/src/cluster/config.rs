//! `trireme config`: prints the specification, or changes single fields of it.

use std::collections::BTreeMap;
use std::{io::IsTerminal as _, time::Duration};

use anyhow::{Context as _, ensure};
use trireme_cluster::Setting;
use trireme_lifecycle::specification;
use trireme_machine::state::{STATE_DIR, StateDir};
use trireme_proto::trireme::agent::v1::ConfigureRequest;

use crate::ui::{operation, output::Output, screen::Screen, state_dir::StateDirArg};

/// The subcommands.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Prints the specification, in the form that `up --config` reads.
    View {
        /// Also print the values of flags that look like credentials.
        #[arg(long)]
        raw: bool,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Yaml)]
        output: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Changes fields, and keeps the rest. The other machines of the control plane follow one at a time.
    Set {
        /// Such as controllers=2, api.names=a.example,b.example or set.kubelet.max-pods=50.
        // Parsed later, because clap would print a value that it rejects.
        #[arg(required = true, value_name = "FIELD=VALUE")]
        changes: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Returns fields to their defaults.
    Unset {
        /// Such as api.address or set.kubelet.max-pods.
        #[arg(required = true, value_name = "FIELD")]
        fields: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
}

/// The formats that `up --config` reads.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Yaml,
    Json,
}

/// Selects the cluster.
#[derive(clap::Args)]
pub(crate) struct Target {
    /// State directory of a machine of the control plane.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
}

pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::View { raw, output, target } => {
            let mut spec = specification::stored(&target.open()?)?;
            for setting in spec.set.iter_mut().filter(|setting| !raw && is_credential(setting)) {
                "REDACTED".clone_into(&mut setting.value);
            }
            let output = if *output == Format::Json { Output::Json } else { Output::Yaml };
            output.print(&spec)
        }
        Command::Set { changes, target } => {
            let parse =
                |change: &String| change.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
            let changes = changes.iter().map(parse).collect::<Option<_>>();
            configure(&target.open()?, changes.context("expected FIELD=VALUE, such as controllers=2")?, Vec::new())
        }
        Command::Unset { fields, target } => configure(&target.open()?, BTreeMap::new(), fields.clone()),
    }
}

impl Target {
    fn open(&self) -> anyhow::Result<StateDir> {
        let directory = self.state_dir.find()?;
        let no_cluster = || format!("there is no control plane in {}; use --state-dir", directory.display());
        let state = StateDir::existing(&directory).with_context(no_cluster)?;
        state.cluster()?.with_context(no_cluster)?;
        ensure!(state.spec()?.is_some(), "this cluster was started by an earlier release; run `trireme up` first");
        Ok(state)
    }
}

fn configure(state: &StateDir, set: BTreeMap<String, String>, unset: Vec<String>) -> anyhow::Result<()> {
    let directory = std::env::current_dir().context("the current directory")?;
    if state.processes().running()?.is_empty() {
        return specification::configure(state, &set, &unset, &directory, &Screen::plain().progress());
    }
    if state.processes().pid(trireme_machine::process::AGENT).is_some_and(runs_replaced_binary) {
        announce_upgrade();
    }
    let request =
        ConfigureRequest { set: set.into_iter().collect(), unset, directory: directory.display().to_string() };
    let request = &request;
    operation::run(state, |mut agent| async move { agent.configure(request.clone()).await })
}

const UPGRADE_DELAY: Duration = Duration::from_secs(5);

fn runs_replaced_binary(pid: i32) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|binary| !binary.exists())
}

/// A question would stall a script that runs on a terminal.
fn announce_upgrade() {
    eprintln!("warning: the trireme binary was replaced, so this restarts the store and every service on the new one");
    if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
        eprintln!("Press Ctrl+C within {} s to change nothing.", UPGRADE_DELAY.as_secs());
        std::thread::sleep(UPGRADE_DELAY);
    }
}

/// A URL may have a password before its host.
fn is_credential(Setting { flag, value, .. }: &Setting) -> bool {
    value.contains('@') || ["password", "token", "secret", "key", "headers"].iter().any(|word| flag.ends_with(word))
}

#[cfg(test)]
mod tests {
    #[test]
    fn passwords_and_tokens_are_credentials_and_their_files_are_not() {
        let is_credential = |text: &str| super::is_credential(&text.parse().unwrap());
        assert!(
            is_credential("recorder.database-url=postgres://user:pw@db/x")
                && is_credential("store.initial-cluster-token=x")
        );
        assert!(!is_credential("apiserver.token-auth-file=/tokens") && !is_credential("kubelet.max-pods=50"));
    }
}
