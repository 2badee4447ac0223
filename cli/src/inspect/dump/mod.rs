//! `trireme dump`: saves a cluster's logs, objects, diagnoses, history and traces, without its secrets.
//!
//! | module | concern |
//! |---|---|
//! | `archive` | writes redacted files, up to a size limit |
//! | `objects`, `recorded`, `local` | read the API, the recorder and the state directory |
//!
//! The objects are read before anything is written, because they supply the values to remove. A source that fails or
//! runs out of time is named in `missing.txt`, and does not fail the command. Text is redacted before anything
//! shortens or transforms it, and again when it is written.

mod archive;
mod local;
mod objects;
mod recorded;

use std::{cell::RefCell, env, future::Future, path::PathBuf, rc::Rc, time::Duration};

use anyhow::ensure;
use tokio::time::{Instant, timeout_at};
use trireme_inspect::{
    access::{Api, ConnectionFlags, Resources},
    gather, history,
};
use trireme_machine::state::{STATE_DIR, StateDir};

use self::{archive::Archive, objects::Objects};
use super::{diagnosis_text, redact::Secrets};
use crate::{
    cluster::report,
    ui::{kubeconfig, terminal},
};

/// The limit of requests in flight, for each source.
const CONCURRENCY: usize = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_TIMEOUT: Duration = Duration::from_hours(1);
const MAX_WARNINGS: usize = 5;

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Directory to write; it must be new or empty.
    #[arg(value_name = "DIR", default_value = "trireme-dump")]
    directory: PathBuf,
    /// State directory of the cluster [default: .trireme if it exists, unless a flag selects another cluster].
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Stop waiting for the cluster after this long.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = crate::ui::arguments::parse_duration)]
    timeout: Duration,
    /// Save Pod logs even if the Secrets cannot be read, so that their values cannot be removed.
    #[arg(long)]
    unsafe_pod_logs: bool,
    #[command(flatten)]
    access: ConnectionFlags,
}

struct Connection {
    api: Api,
    resources: Rc<Resources>,
    /// Empty for all.
    namespace: String,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    ensure!(!options.timeout.is_zero() && options.timeout <= MAX_TIMEOUT, "--timeout must be above 0 and at most 1h");
    let mut access = options.access.clone();
    let is_elsewhere = access.kubeconfig.is_some() || access.context.is_some() || access.server.is_some();
    let state = match &options.state_dir {
        // Even if `up` has failed to create it, kubectl's cluster is not the one that was meant.
        Some(directory) => Some(StateDir::existing(directory).map_or_else(|| StateDir::deleted(directory), Ok)?),
        None => StateDir::existing(STATE_DIR.as_ref()).filter(|_| !is_elsewhere),
    };
    if let Some(state) = state.as_ref().filter(|_| !is_elsewhere) {
        access.kubeconfig = Some(state.kubeconfig());
        access.context = kubeconfig::own_context(state);
    }
    // The context's own user and namespace still apply.
    let state = state.or_else(|| kubeconfig::current_cluster().filter(|_| !is_elsewhere));
    state.as_ref().map_or(Ok(()), |state| crate::rootless::enter(state.root()))?;
    archive::create(&options.directory)?;
    console::set_colors_enabled(false);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(dump(options, &access, state.as_ref()));
    // A credential plugin may still be waiting.
    runtime.shutdown_background();
    let (files, missing) = result?;
    for line in missing.iter().take(MAX_WARNINGS) {
        eprintln!("warning: missing {}", terminal::sanitize(line));
    }
    let hint = if missing.is_empty() { "" } else { "; missing.txt lists what it lacks" };
    terminal::line(format_args!("Wrote {files} files to {}{hint}.", options.directory.display()))
}

async fn dump(
    options: &Options,
    access: &ConnectionFlags,
    state: Option<&StateDir>,
) -> anyhow::Result<(usize, Vec<String>)> {
    let (halfway, deadline) = (Instant::now() + options.timeout / 2, Instant::now() + options.timeout);
    let (mut secrets, mut objects, mut connection) = (own_secrets(access, state), Objects::default(), None);
    let read = async {
        match connect(access, REQUEST_TIMEOUT.min(options.timeout / 6)).await {
            Ok(connected) => objects.read(connection.insert(connected), &mut secrets).await,
            Err(failure) => objects.missing.push(format!("everything from the API server: {failure}")),
        }
    };
    if timeout_at(halfway, read).await.is_err() {
        objects.missing.push("some objects: timed out".to_owned());
    }
    let archive = Archive::new(&options.directory, secrets.redactor(), std::mem::take(&mut objects.missing));
    let may_save_pod_logs = objects.has_secrets && objects.lists.contains_key("pods") || options.unsafe_pod_logs;
    if !may_save_pod_logs {
        archive
            .note("Pod logs and diagnoses: the secrets to remove could not be read; see --unsafe-pod-logs".to_owned());
    }
    match state {
        Some(state) => local::component_logs(state, &archive),
        None => archive.note("component logs and status: there is no state directory; pass --state-dir".to_owned()),
    }
    objects.write(&archive);

    let fetched = RefCell::default();
    let status = async {
        let Some(state) = state else { return };
        match report::text(state).await {
            Ok(text) => archive.text(&["status.txt"], &(text + "\n")),
            Err(error) => archive.note(format!("status: {error:#}")),
        }
    };
    let from_api = async {
        let Some(connection) = &connection else { return };
        let pods = objects.lists.get("pods").filter(|_| may_save_pod_logs).map_or(&[][..], Vec::as_slice);
        let redactor = archive.redactor.clone();
        let redacted = Connection {
            api: connection.api.filtered(move |response| redactor.response(response)),
            resources: connection.resources.clone(),
            namespace: connection.namespace.clone(),
        };
        let diagnoses = async {
            // They quote Pod logs.
            if !may_save_pod_logs {
                return;
            }
            let scan = gather::scan(&redacted.api, &redacted.resources, &redacted.namespace).await;
            archive.text(&["why.txt"], &(diagnosis_text::scan(&scan, jiff::Timestamp::now()) + "\n"));
            archive.yaml(&["why.yaml"], serde_json::json!(scan));
        };
        let recorded = async {
            if history::has_recorder(&connection.resources) {
                tokio::join!(recorded::history(&redacted, &archive), recorded::traces(&redacted, &archive));
            } else {
                archive.note("history and traces: the cluster has no recorder, or it is unavailable".to_owned());
            }
        };
        tokio::join!(
            bounded("some Pod logs", deadline, &archive, objects::pod_logs(connection, pods, &archive, &fetched)),
            bounded("diagnoses", deadline, &archive, diagnoses),
            bounded("history or traces", deadline, &archive, recorded),
        );
    };
    tokio::join!(bounded("status", deadline, &archive, status), from_api);
    if let Some(state) = state.filter(|_| may_save_pod_logs) {
        let (fetched, only) = (fetched.take(), access.namespace.as_deref().filter(|only| !only.is_empty()));
        local::pod_logs(state, &archive, |namespace, name| {
            only.is_none_or(|only| only == namespace) && !fetched.contains(&(namespace.to_owned(), name.to_owned()))
        });
    }
    archive.finish()
}

/// The secrets of the cluster's components, and of the job that runs this command.
fn own_secrets(access: &ConnectionFlags, state: Option<&StateDir>) -> Secrets {
    let mut secrets = Secrets::default();
    for (name, value) in env::vars_os() {
        secrets.add_variable(&name.to_string_lossy(), &value.to_string_lossy());
    }
    access.token.iter().for_each(|token| secrets.add(token.as_bytes()));
    state.into_iter().for_each(|state| local::add_secrets(state, &mut secrets));
    secrets
}

async fn connect(access: &ConnectionFlags, timeout: Duration) -> Result<Connection, trireme_diagnosis::Outcome> {
    let api = Api::open(access).await?.with_timeout(timeout);
    let resources = Rc::new(Resources::read(&api).await?);
    Ok(Connection { api, resources, namespace: access.namespace.clone().unwrap_or_default() })
}

async fn bounded(subject: &str, deadline: Instant, archive: &Archive, work: impl Future<Output = ()>) {
    if timeout_at(deadline, work).await.is_err() {
        archive.note(format!("{subject}: timed out"));
    }
}
