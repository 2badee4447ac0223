//! The API server's self-describing documents: discovery, OpenAPI, version and health.
//!
//! The recorded documents are converted to exchanges and replayed like them. Each is either in the pass list, or in
//! `documents.differences` with the reason why it differs.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::{Options, directory, replay, start_api_server};
use crate::pass_list::Results;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

pub(super) fn replay(upstream: &Path, options: &Options) -> anyhow::Result<()> {
    // Use a separate server: the exchanges add custom resources, which would appear in the documents.
    let cluster = start_api_server(&[])?;
    let file = cluster.directory().join("documents.jsonl");
    let cases = cases(&upstream.join("documents"))?;
    let mut out = fs::File::create(&file).with_context(|| file.display().to_string())?;
    for case in cases.values() {
        writeln!(out, "{case}")?;
    }
    let mut command = replay::command("exchanges", options);
    let results = replay::run_cases(command.arg(&file).arg("--kubeconfig").arg(cluster.kubeconfig()))?;
    check_reasons(&cases, &results)?;
    options.check("documents", &results)
}

/// Checks that `documents.differences` explains exactly the documents that differ.
fn check_reasons(cases: &BTreeMap<String, Value>, results: &Results) -> anyhow::Result<()> {
    let file = directory().join("documents.differences");
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let reasons: BTreeMap<&str, &str> =
        text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": ")).collect();
    let unexplained: Vec<_> = results.keys().filter(|id| !results[*id] && !reasons.contains_key(id.as_str())).collect();
    let stale: Vec<_> =
        reasons.keys().filter(|id| !cases.contains_key(**id) || results.get(**id) == Some(&true)).collect();
    if !unexplained.is_empty() || !stale.is_empty() {
        bail!("{}: unexplained differences: {unexplained:?}; stale entries: {stale:?}", file.display());
    }
    Ok(())
}

/// An exchange for each document, keyed by name.
fn cases(directory: &Path) -> anyhow::Result<BTreeMap<String, Value>> {
    let read = |name: &str| -> anyhow::Result<Value> {
        let file = directory.join(name);
        let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        Ok(serde_json::from_str(&text)?)
    };
    // A file's name is its path with dots for slashes, but group names contain dots too.
    let mut paths: BTreeMap<String, String> = BTreeMap::new();
    for path in read("root.json")?["paths"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        paths.entry(path.trim_matches('/').replace('/', ".")).or_insert_with(|| path.to_owned());
    }
    for key in read("openapi.v3.json")?["paths"].as_object().into_iter().flatten().map(|(key, _)| key) {
        paths.insert(format!("openapi.v3/{}", key.replace('/', ".")), format!("/openapi/v3/{key}"));
    }
    paths.insert("root".to_owned(), "/".to_owned());
    let mut cases = BTreeMap::new();
    for file in files(directory)? {
        let name = file.strip_prefix(directory)?.with_extension("").display().to_string();
        let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let (base, form) = ["aggregated-v2", "verbose"]
            .iter()
            .find_map(|form| Some((name.strip_suffix(form)?.strip_suffix('.')?, *form)))
            .unwrap_or((&name, ""));
        let path = paths.get(base).with_context(|| format!("no API path for the document {name}"))?;
        let path = if form == "verbose" { format!("{path}?verbose") } else { path.clone() };
        let accept = if form == "aggregated-v2" { AGGREGATED } else { "application/json" };
        let mut step = json!({"method": "GET", "path": path, "headers": {"Accept": accept}, "status": 200});
        match serde_json::from_str::<Value>(&text) {
            Ok(document) => (step["type"], step["answer"]) = (json!(accept), document),
            Err(_) => (step["type"], step["text"]) = (json!("text/plain;charset=utf-8"), json!(text)),
        }
        cases.insert(name.clone(), json!({"id": name, "ns": false, "steps": [step]}));
    }
    Ok(cases)
}

/// The files in a directory, recursively.
fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(self::files(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}
