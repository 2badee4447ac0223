//! `trireme config` changes single fields, through the agent's socket.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

use anyhow::ensure;
use serde_json::json;
use trireme_testkit::{Cluster, kubectl, trireme_binary};

use crate::{host::status, support::without_add_ons};

#[test]
fn a_field_is_changed_or_reverted_and_up_keeps_it() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons("--nodes 0 --no-console --set scheduler.kube-api-burst=200"))?;
    let config = |line: &str| {
        let mut command = Command::new(trireme_binary()?);
        command.arg("config").args(line.split(' ')).arg("--state-dir").arg(cluster.state());
        kubectl::run(command, "")
    };
    assert_eq!(fs::metadata(cluster.state().join("pids/agent.sock"))?.permissions().mode() & 0o777, 0o600);
    let store = cluster.pid("store-1")?;
    let mut expected = config("view -o json")?.json()?;
    expected["controllers"] = json!(2);
    assert_eq!(config("set controllers=2")?.ok()?.trim(), "Changed controllers.");
    cluster.pid("controllers-2")?;

    for (line, message) in [
        ("set controlers=3", "did you mean `controllers`"),
        ("set set.scheduler.no-such-flag=1", "--no-such-flag"),
        ("set set.scheduler.kubeconfig=/absent", "The change was reverted."),
        ("set ingress=true", "only `trireme up` installs"),
        ("unset otlp", "otlp is not set"),
    ] {
        let output = config(line)?;
        ensure!(output.code == 1 && output.stderr.contains(message), "{line}: {}", output.stderr);
        assert_eq!(config("view -o json")?.json()?, expected, "{line}");
    }
    let (code, report) = status(&cluster.state())?;
    assert_eq!(code, 0, "{}", report["problems"]);
    assert_eq!(cluster.pid("store-1")?, store, "only the affected services restart");

    // The agent restarts for this field, and accepts calls again when the command returns.
    config("set otlp=http://127.0.0.1:1")?.ok()?;
    config("unset otlp")?.ok()?;
    cluster.start()?;
    assert_eq!(config("view -o json")?.json()?, expected);

    cluster.stop()?;
    assert!(config("unset controllers")?.ok()?.contains("at the next start"));
    cluster.start()?;
    assert!(cluster.pid("controllers-2").is_err());
    Ok(())
}
