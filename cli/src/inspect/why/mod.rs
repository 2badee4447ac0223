//! `trireme why`: names the component that blocks an object, with evidence.
//!
//! `trireme-inspect` reads the cluster as the calling user, `trireme-diagnosis` applies the rules, and `dry_run.rs` submits
//! manifests as dry runs.

mod client_side;
mod dependencies;
mod dry_run;

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode};

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_diagnosis::{Component, Diagnosis, Report};
use trireme_inspect::notices;
use trireme_inspect::{
    access::{Api, ConnectionFlags, Resources},
    manifests,
};

use super::{
    diagnosis_text::{self, MAX_EVIDENCE_CHARS},
    object::{connect, explain_object, parse_object_ref, scan},
    redact::Secrets,
};
use crate::ui::{output::Output, terminal};

/// The command line.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// The object, as `KIND/NAME` or `KIND NAME`. Without one, everything in the namespace is scanned.
    #[arg(num_args = 1..=2, value_name = "KIND/NAME")]
    object: Vec<String>,
    /// Scan all namespaces, and the nodes.
    #[arg(short = 'A', long, conflicts_with_all = ["object", "filename"])]
    all_namespaces: bool,
    /// Follow a connection to the Service or Pod from this Pod or workload.
    #[arg(long, value_name = "KIND/[NAMESPACE/]NAME", requires = "object")]
    from: Option<String>,
    /// Manifest file or directory to check with a server-side dry run; `-` reads standard input. May be repeated.
    #[arg(short, long, value_name = "FILE", conflicts_with = "object")]
    filename: Vec<PathBuf>,
    /// Read the directories given with `-f` recursively.
    #[arg(short = 'R', long, requires = "filename")]
    recursive: bool,
    /// Exit with 1 if there is a fault, or else with 2 if Pods or workloads could not be read.
    #[arg(long)]
    exit_code: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    access: ConnectionFlags,
}

/// Diagnoses the object or the namespace, and prints the result.
pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let secrets = Secrets::default();
    let connection = runtime.block_on(connect(&options.access));
    let connection = connection.map(|(api, resources)| (api.filtered(secrets.name_reader()), resources));
    let mut notices = match &connection {
        Ok((api, resources)) if resources.listable().any(|it| it.group == trireme_testing::GROUP) => {
            runtime.block_on(notices::read(api))
        }
        _ => Vec::new(),
    };

    // No API reports that, least of all once the store has exited.
    if options.access.kubeconfig.is_none() && options.access.context.is_none() {
        let state = crate::ui::kubeconfig::current_cluster();
        notices.extend(state.as_ref().and_then(crate::ui::disk::problem));
    }

    let print = |text: String, mut value: Value| {
        if options.output == Output::Text {
            let notes = String::from_iter(notices.iter().map(|notice| format!("Note: {notice}\n")));
            return terminal::line(terminal::sanitize(&(notes + text.trim_end())));
        }
        if !notices.is_empty() {
            value["notices"] = json!(notices);
        }
        options.output.print(&value)
    };
    let code = if options.object.is_empty() && options.filename.is_empty() {
        let scan = match connection {
            Ok((api, resources)) => {
                let namespace = if options.all_namespaces { "" } else { &api.namespace };
                let mut scan = runtime.block_on(scan(&api, &resources, namespace))?;
                let findings = scan.findings.iter_mut().chain(&mut scan.warnings).chain(&mut scan.in_progress);
                let diagnoses = findings.map(|it| &mut it.diagnosis);
                runtime.block_on(redact(diagnoses.collect(), &scan.cited_namespaces, secrets, &api, &resources));
                scan
            }
            Err(diagnosis) => diagnosis.into(),
        };
        print(diagnosis_text::scan(&scan, Timestamp::now()), json!(scan))?;
        exit_code(!scan.findings.is_empty(), &scan.unread)
    } else {
        let report = match connection {
            Ok((api, resources)) => {
                let mut report = runtime.block_on(explain(options, &api, &resources))?;
                let others = report.other_faults.iter_mut().chain(&mut report.warnings);
                runtime.block_on(redact(
                    others.chain([&mut report.diagnosis]).collect(),
                    &report.cited_namespaces,
                    secrets,
                    &api,
                    &resources,
                ));
                report
            }
            Err(diagnosis) => diagnosis.into(),
        };
        print(diagnosis_text::report(&report, Timestamp::now(), MAX_EVIDENCE_CHARS), json!(report))?;
        exit_code(is_problem(&report.diagnosis), &report.unread)
    };
    Ok(if options.exit_code { code } else { ExitCode::SUCCESS })
}

/// As for `diff` and `grep`, 2 means that there is no result.
fn exit_code(has_fault: bool, unread: &[String]) -> ExitCode {
    if has_fault {
        ExitCode::FAILURE
    } else if unread.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(2)
    }
}

async fn explain(options: &Options, api: &Api, resources: &Resources) -> anyhow::Result<Report> {
    if options.filename.is_empty() {
        let (kind, name) = parse_object_ref(&options.object)?;
        return explain_object(api, resources, kind, name, options.from.as_deref()).await;
    }
    let namespace = options.access.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let mut cited = BTreeSet::new();
    let mut report =
        Report::from(dry_run::explain(api, resources, &manifest_files(options)?, namespace, &mut cited).await?);
    report.cited_namespaces = cited;
    Ok(report)
}

/// Removes the values of the Secrets in these namespaces from what the diagnoses quote.
async fn redact(
    diagnoses: Vec<&mut Diagnosis>,
    namespaces: &BTreeSet<String>,
    mut secrets: Secrets,
    api: &Api,
    resources: &Resources,
) {
    for namespace in namespaces {
        secrets.read(api, resources, namespace).await;
    }
    let redactor = secrets.redactor();
    for Diagnosis { sentence, evidence, .. } in diagnoses {
        for text in evidence.iter_mut().map(|it| &mut it.text).chain([sentence]) {
            *text = redactor.known(text);
        }
    }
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

/// Whether the diagnosis reports a problem.
fn is_problem(diagnosis: &Diagnosis) -> bool {
    diagnosis.component != Component::None
}

#[cfg(test)]
mod tests {
    use trireme_inspect::access::check_path_segment;

    use super::*;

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
            assert_eq!(runtime.block_on(connect(&access)).err().unwrap().reason, reason);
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
