//! `examples/load.sh` against a test server with faults. The Compose test `main_use` runs it as the README does.

use std::{env, process::Command};

use anyhow::Context as _;
use serde_json::json;
use trireme_testkit::{installed, kubectl, trireme_binary};

use crate::pages::CHECKOUT;

/// Runs the load as a ServiceAccount, whose creations of ReplicaSets meet one fault. Then lists what the load has left.
const SCRIPT: &str = r#"set -e
kubectl create serviceaccount load >/dev/null
kubectl create clusterrolebinding load --clusterrole cluster-admin --serviceaccount default:load >/dev/null
echo "$1" | kubectl create -f - >/dev/null
kubectl config view --raw >kubeconfig
token=$(kubectl create token load)
export KUBECONFIG=kubeconfig
kubectl config set-credentials load --token "$token" >/dev/null
kubectl config set-context --current --user load >/dev/null

sh "$0" 4 2>&1 || echo "exit status $?"
kubectl get faults -o 'jsonpath=injected {.items[0].status.injected}{"\n"}'
kubectl wait namespaces -l example --for=delete --timeout=2m >/dev/null
echo "left: [$(kubectl get namespaces,validatingwebhookconfigurations -l example -o name)]"
"#;

fn run_load(action: &str, code: u16) -> anyhow::Result<String> {
    let fault = json!({
        "apiVersion": "testing.trireme.dev/v1", "kind": "Fault", "metadata": {"name": "load"},
        "spec": {"action": action, "code": code, "times": 3, "user": "system:serviceaccount:default:load",
            "verbs": ["create"], "resources": ["replicasets.apps"]},
    });
    let directory = tempfile::tempdir()?;
    let trireme = trireme_binary()?;
    let binaries = trireme.parent().context("no directory")?;

    let mut server = Command::new(&trireme);
    server.args(["test", "server", "--controllers", "--faults", "--", "sh", "-c", SCRIPT]);
    server.arg(format!("{CHECKOUT}/examples/load.sh")).arg(fault.to_string()).current_dir(&directory);
    server.env("PATH", format!("{}:{}:{}", binaries.display(), installed("bin").display(), env::var("PATH")?));
    server.env("HOME", directory.path());
    kubectl::run(server, "")?.ok()
}

#[test]
fn the_load_continues_after_failed_requests() -> anyhow::Result<()> {
    let output = run_load("CommitThenFail", 504)?;

    for line in ["An admission webhook delays each Pod", "have created all 10 Pods", "injected 3", "left: []"] {
        assert!(output.contains(line), "{line}: {output}");
    }
    assert!(!output.contains("exit status"), "{output}");
    Ok(())
}

#[test]
fn the_load_explains_an_argument_that_is_not_a_number() -> anyhow::Result<()> {
    let mut load = Command::new("sh");
    load.arg(format!("{CHECKOUT}/examples/load.sh")).arg("--pods=100");

    let output = kubectl::run(load, "")?;
    assert!(output.code == 2 && output.stderr.starts_with("usage: "), "{}", output.stderr);
    Ok(())
}

#[test]
fn the_load_stops_and_cleans_up_if_a_request_is_refused() -> anyhow::Result<()> {
    let output = run_load("Fail", 403)?;

    for line in ["failed to create an object in /apis/apps/v1/", "exit status 1", "left: []"] {
        assert!(output.contains(line), "{line}: {output}");
    }
    Ok(())
}
