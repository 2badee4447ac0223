//! The inputs of each module of the end-to-end tests, so that a change to one does not run them all.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use super::record;

const DIRECTORY: &str = "tests/e2e";
/// Of a module's name in the record.
pub(super) const PREFIX: &str = "e2e::";
/// The modules without tests, on which every other one depends. `main` only lists the modules.
const HELPERS: [&str; 8] = ["containers", "lan", "loopback", "machines", "released_json", "site", "support", "traffic"];
/// What a module exercises besides its own files.
const OTHER_INPUTS: [(&str, &[&str]); 9] = [
    ("addons", &["examples/tilt", "examples/traefik"]),
    ("application", &["examples/logbook"]),
    ("clients", &["tests/clients"]),
    ("console", &["services/console/web"]),
    ("helm_chart", &["helm"]),
    ("kubectl", &["tests/e2e/sessions"]),
    ("network_policy", &["examples/network-policy"]),
    ("node_pools", &["examples/node-pool"]),
    ("test_clusters", &["tests/test_clusters", "cli/python"]),
];

/// The modules that this run is limited to, besides the main ones.
pub(super) static CHANGED: OnceLock<Vec<String>> = OnceLock::new();

/// The digest of each module's inputs, by its name in the record.
pub(super) fn digests(root: &Path, files: &[PathBuf]) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut modules = BTreeMap::<&str, Vec<&str>>::new();
    let mut shared = vec!["crates/testkit/src", "examples/web.yaml"];
    for file in files.iter().filter_map(|file| file.to_str()) {
        match file.strip_prefix(DIRECTORY).and_then(|rest| rest.split(['/', '.']).nth(1)) {
            None | Some("main" | "sessions") => {}
            Some(helper) if HELPERS.contains(&helper) => shared.push(file),
            Some(module) => modules.entry(module).or_default().push(file),
        }
    }
    for (module, inputs) in OTHER_INPUTS {
        modules.entry(module).or_default().extend(inputs);
    }
    let shared = record::digest(root, files, &shared)?;
    let digest = |(module, inputs): (&str, Vec<&str>)| {
        Ok((format!("{PREFIX}{module}"), shared ^ record::digest(root, files, &inputs)?))
    };
    modules.into_iter().map(digest).collect()
}
