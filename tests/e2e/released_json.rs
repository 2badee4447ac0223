//! Checks that the JSON of real commands and endpoints has the keys that the last release has recorded.

use std::process::Command;

use serde_json::Value;
use trireme_testkit::released::{self, json_keys};
use trireme_testkit::{Cluster, kubectl, poll, trireme_binary};

use crate::support::{LONG_TIMEOUT, http_get};

const HISTORY_API: &str = "/apis/history.trireme.dev/v1/namespaces/default";

/// Keys that only some runs have. `tests/released/interfaces/json.rs` covers the optional keys of public types.
const OPTIONAL_KEYS: [&str; 6] = [".attributes", ".error", ".gap:", ".gaps[]", ".links", ".problems[]"];

/// The cluster must have a Deployment `web` whose latest rollout is stuck.
pub(crate) fn check(cluster: &Cluster) -> anyhow::Result<()> {
    poll::until("the released JSON keys are present", LONG_TIMEOUT, || {
        let mut keys = Vec::new();
        for (name, document) in documents(cluster)? {
            keys.extend(json_keys(name, &document));
        }
        keys.retain(|line| !OPTIONAL_KEYS.iter().any(|key| line.contains(key)));
        released::check("json-output", &keys)
    })
}

fn documents(cluster: &Cluster) -> anyhow::Result<[(&'static str, Value); 9]> {
    let trireme = |arguments: &str| {
        let mut command = Command::new(trireme_binary()?);
        command.args(arguments.split(' ')).args(["-o", "json"]).env("KUBECONFIG", cluster.kubeconfig());
        anyhow::Ok(serde_json::from_str(&kubectl::run(command, "")?.stdout)?)
    };
    let history_api = |path: &str| cluster.kubectl(&format!("get --raw {HISTORY_API}/{path}"))?.json();
    let debug =
        |path: &str| anyhow::Ok(serde_json::from_str(&http_get("127.0.0.1", cluster.port("controllers")?, path)?)?);
    let state = format!("--state-dir={}", cluster.state().display());
    Ok([
        ("status", trireme(&format!("status {state}"))?),
        ("why", trireme("why deployment/web")?),
        ("trace", trireme(&format!("trace deployment/web --jaeger= {state}"))?),
        ("history", trireme("history deployment/web")?),
        ("audit", trireme("audit --user ann")?),
        ("histories", history_api("histories/deployments.apps:web")?),
        ("auditlogs", history_api("auditlogs/apiserver?user=ann")?),
        ("/debug/shards", debug("/debug/shards")?),
        ("/debug/spans", debug("/debug/spans")?),
    ])
}
