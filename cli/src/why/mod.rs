//! `trireme why KIND/NAME`: names the component that blocks an object, with evidence.
//!
//! It reads only through the API, as the calling user. `gather.rs` makes a bounded number of requests, whose failures
//! are findings too, `trireme-diagnosis` applies the rules, and `dry_run.rs` submits manifests as dry runs.

mod changes;
mod client_side;
mod dependencies;
mod dry_run;
mod gather;
mod print;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use trireme_diagnosis::{Call, Component, Diagnosis, Facts, Outcome, Purpose, Subject, diagnose};
use trireme_machinery::names;

use crate::access::{Api, ConnectionFlags, Resources};
use crate::{manifests, terminal};

/// The command line.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// The object, as `KIND/NAME` or `KIND NAME`.
    #[arg(required_unless_present = "filename", num_args = 1..=2, value_name = "KIND/NAME")]
    object: Vec<String>,
    /// Manifest file or directory to check with a server-side dry run; `-` reads standard input. May be repeated.
    #[arg(short, long, value_name = "FILE", conflicts_with = "object")]
    filename: Vec<PathBuf>,
    /// Read the directories given with `-f` recursively.
    #[arg(short = 'R', long, conflicts_with = "object")]
    recursive: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    access: ConnectionFlags,
}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    Text,
    /// JSON.
    Json,
}

/// Diagnoses the object, and prints the result.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let diagnosis = runtime.block_on(explain(options))?;
    match options.output {
        Output::Json => terminal::line(serde_json::to_string_pretty(&diagnosis)?),
        Output::Text => terminal::line(print::text(&diagnosis, Timestamp::now()).trim_end()),
    }
}

async fn explain(options: &Options) -> anyhow::Result<Diagnosis> {
    let api = match Api::open(&options.access).await {
        Ok(api) => api,
        Err(outcome) => return Ok(diagnose_unreachable(outcome, "kubeconfig", None).await),
    };
    let resources = match Resources::read(&api).await {
        Ok(resources) => resources,
        Err(outcome) => return Ok(diagnose_unreachable(outcome, "GET /apis", Some(&api)).await),
    };
    if options.filename.is_empty() {
        let (kind, name) = parse_object_ref(&options.object)?;
        return explain_object(&api, &resources, kind, name).await;
    }
    let namespace = options.access.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    dry_run::explain(&api, &resources, &manifest_files(options)?, namespace).await
}

/// Expands the `-f` arguments. Each is an existing path or a comma-separated list.
fn manifest_files(options: &Options) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for argument in &options.filename {
        let list = argument.to_str().filter(|_| !argument.exists());
        for path in list.map_or_else(|| vec![argument.clone()], |list| list.split(',').map(PathBuf::from).collect()) {
            files.extend(manifests::files(&path, options.recursive)?);
        }
    }
    Ok(files)
}

/// Diagnoses what blocks this object.
pub(crate) async fn explain_object(
    api: &Api,
    resources: &Resources,
    kind: &str,
    name: &str,
) -> anyhow::Result<Diagnosis> {
    let resource = resources.by_name(kind).with_context(|| format!("the API server has no resource named {kind:?}"))?;
    let namespace = if resource.namespaced { api.namespace.as_str() } else { "" };
    check_path_segment("name", name)?;
    check_path_segment("namespace", namespace)?;
    let facts = gather::facts(api, resource, namespace, name).await;
    Ok(changes::cite_preceding_change(api, resources, &facts, diagnose(&facts)).await)
}

/// Parses `KIND/NAME` or `KIND NAME`.
pub(crate) fn parse_object_ref(args: &[String]) -> anyhow::Result<(&str, &str)> {
    let parsed = match args {
        [arg] => arg.split_once('/'),
        [kind, name] => Some((kind.as_str(), name.as_str())),
        _ => None,
    };
    match parsed {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok((kind, name)),
        _ => bail!("specify one object, such as deployment/web"),
    }
}

/// Checks that a value is a valid segment of a request path.
pub(crate) fn check_path_segment(field: &str, segment: &str) -> anyhow::Result<()> {
    match names::is_path_segment(segment).as_slice() {
        [] => Ok(()),
        errors => bail!("invalid {field} {segment:?}: it {}", errors.join(", and ")),
    }
}

/// The diagnosis for an API server that cannot be reached.
async fn diagnose_unreachable(outcome: Outcome, request: &str, api: Option<&Api>) -> Diagnosis {
    let mut facts = Facts::new(Timestamp::now(), Subject { kind: "the request".to_owned(), ..Subject::default() });
    if let Some(api) = api {
        facts.expired = api.expired_credential.clone();
        facts.failing = gather::failing_checks(api).await;
    }
    facts.calls.push(Call { request: request.to_owned(), purpose: Purpose::Subject, outcome });
    diagnose(&facts)
}

/// Whether the diagnosis reports a problem.
fn is_problem(diagnosis: &Diagnosis) -> bool {
    diagnosis.component != Component::None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kind_and_name_from_one_or_two_arguments() {
        let args = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
        assert_eq!(parse_object_ref(&args(&["deploy/web"])).unwrap(), ("deploy", "web"));
        assert_eq!(parse_object_ref(&args(&["pod", "a"])).unwrap(), ("pod", "a"));
        for invalid in [&["web"][..], &["pod/"], &["/a"]] {
            assert!(parse_object_ref(&args(invalid)).is_err(), "{invalid:?}");
        }
    }

    /// The client accepts neither a server without a scheme nor a two-line token.
    #[test]
    fn client_side_errors_are_diagnosed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config");
        let text = "{clusters: [{name: c, cluster: {server: '127.0.0.1:1'}}], users: [{name: u, user: {}}], \
                    contexts: [{name: x, context: {cluster: c, user: u}}], current-context: x}";
        std::fs::write(&file, text).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        for (token, reason) in [(None, "Unreachable"), (Some("a\nb"), "KubeconfigInvalid")] {
            let token = token.map(str::to_owned);
            let access = ConnectionFlags { kubeconfig: Some(file.clone()), token, ..ConnectionFlags::default() };
            let options = Options {
                object: vec!["pod/a".into()],
                filename: Vec::new(),
                recursive: false,
                output: Output::Text,
                access,
            };
            assert_eq!(runtime.block_on(explain(&options)).unwrap().reason, reason);
        }
    }

    #[test]
    fn rejects_path_traversal_in_names() {
        assert!(check_path_segment("name", "system:node a").is_ok());
        for invalid in [".", "..", "../x", "a%2fb"] {
            assert!(check_path_segment("name", invalid).is_err(), "{invalid}");
        }
    }
}
