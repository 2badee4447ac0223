//! A state directory written by the first release opens at another path with all its data.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use trireme_testkit::netns::Namespace;
use trireme_testkit::poll::{self, TIMEOUT};
use trireme_testkit::{Cluster, Options};

/// See `fixtures/state-4a31a68.md`.
const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/state-4a31a68.tar.gz");

#[test]
fn a_released_state_directory_opens_at_another_path() -> anyhow::Result<()> {
    // The recorded ports are free in a new network namespace.
    Namespace::new("data")?.run(read_and_write)
}

fn read_and_write() -> anyhow::Result<()> {
    let cluster = Cluster::new(Options::new("--only store,apiserver"))?;
    let parent = cluster.state().parent().unwrap().to_owned();
    assert!(Command::new("tar").args(["-xzf", ARCHIVE, "-C"]).arg(&parent).status()?.success());
    let recorded: Value = serde_json::from_slice(&fs::read(parent.join("objects.json"))?)?;

    cluster.start()?;
    assert_eq!(objects(&cluster)?, recorded["items"]);
    for secret in ["in-snapshot", "in-log"] {
        let secret = cluster.kubectl(&format!("get secret {secret} -n released -o json"))?.json()?;
        assert_eq!(secret["data"]["password"], "dGhyb3dhd2F5");
    }

    cluster.kubectl("create secret generic new -n released --from-literal a=b")?.ok()?;
    let patch = |oars: Value| {
        cluster.kubectl(&format!("patch ship in-log -n released --type merge -p {}", json!({"spec": {"oars": oars}})))
    };
    patch(json!(171))?.ok()?;
    assert!(patch(json!("many"))?.ok().unwrap_err().to_string().contains("must be of type integer"));
    let written = objects(&cluster)?;
    assert_ne!(written, recorded["items"]);
    cluster.stop()?;
    cluster.start()?;
    assert_eq!(objects(&cluster)?, written);
    Ok(())
}

fn objects(cluster: &Cluster) -> anyhow::Result<Value> {
    let list = || cluster.kubectl("get configmaps,secrets,ships -n released --show-managed-fields -o json")?.json();
    Ok(poll::until("the custom resource is served", TIMEOUT, list)?["items"].take())
}
