//! `trireme kubeconfig`: prints the administrator's kubeconfig, or merges it into the user's.

use anyhow::Context as _;
use trireme_machine::state::{STATE_DIR, StateDir};
use trireme_machinery::codec::yaml;

use crate::ui::{
    kubeconfig::{entries::Entries, file, kubectl_files, merge::merge},
    names,
    state_dir::{self, StateDirArg},
    terminal,
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Add the cluster to $KUBECONFIG or ~/.kube/config, and make it the current context.
    #[arg(long)]
    merge: bool,
    /// Name of the context, cluster and user. Without --state-dir and ./.trireme, it also selects the cluster of that name.
    #[arg(long, default_value = "trireme", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Address of the API server, such as a container's published port.
    #[arg(long, value_name = "URL", value_parser = parse_server)]
    server: Option<String>,
}

fn parse_server(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    is_valid.then(|| text.to_owned()).ok_or("expected https://HOST:PORT")
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let name = &options.name;
    let is_open = options.state_dir.is_default() && !options.state_dir.path().exists();
    let named =
        names::parent().ok().map(|parent| parent.join(name)).filter(|it| names::of(it).is_some() && it.is_dir());
    let directory = named.filter(|_| is_open).unwrap_or_else(|| options.state_dir.or_current());
    let absent = || format!("no cluster in {}; create one with `trireme up`, or pass --state-dir", directory.display());
    let state = StateDir::existing(&directory).with_context(absent)?;
    let source = file::read(&state.kubeconfig()).or_else(|error| state_dir::check_access(&directory).and(Err(error)));
    let source = source?.with_context(absent)?;
    let entries = Entries::new(&source, name, options.server.as_deref(), state.root())?;
    if !options.merge {
        return terminal::line(yaml::write(&entries.document()).trim_end());
    }
    let (path, previous) = merge(&entries, &kubectl_files()?, &state.kubeconfig())?;
    let previous = previous.filter(|previous| previous != name).map(|previous| format!("; it was {previous:?}"));
    let message =
        format!("Updated {}. The current context is {name:?}{}.", path.display(), previous.unwrap_or_default());
    terminal::line(terminal::sanitize(&message))
}
