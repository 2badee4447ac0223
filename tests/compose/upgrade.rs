//! Volumes created by the first release's Compose file must work with the current file.

use std::time::Duration;

use serde_json::Value;
use trireme_testkit::poll;

use crate::stack::{Stack, docker};

/// See `fixtures/compose-4a31a68.md`.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");
const ARCHIVE: &str = "/fixtures/compose-4a31a68.tar.gz";
const TIMEOUT: Duration = Duration::from_secs(180);

/// Replaces the data of the shared stack, and leaves it running.
#[test]
fn released_volumes_start_with_all_their_data() -> anyhow::Result<()> {
    Stack::new()?.compose(&["down", "--volumes", "--timeout=0"])?;
    let recorded = restore_volumes()?;
    let stack = Stack::up()?;

    let objects = stack.items("configmaps,secrets,deployments,services --namespace released")?;
    let stored = |object: &Value| [&object["metadata"]["uid"], &object["spec"], &object["data"]].map(Value::clone);
    assert_eq!(objects.iter().map(stored).collect::<Vec<_>>(), recorded.iter().map(stored).collect::<Vec<_>>());

    poll::until("a Pod reaches the old Service", TIMEOUT, || {
        stack.kubectl("exec --namespace released deployment/web -- /echo get web:80/")?.ok()
    })?;
    // Services added since that release adopt the existing objects.
    poll::until("the old Node has a provider ID", TIMEOUT, || {
        let node = stack.kubectl("get node node-1 -o json")?.json()?;
        anyhow::ensure!(node["spec"]["providerID"] == "trireme://local/node-1", "{}", node["spec"]);
        Ok(())
    })?;
    poll::until("the recorder has the old Deployment", TIMEOUT, || {
        let path = "/apis/history.trireme.dev/v1/namespaces/released/histories/deployments.apps:web";
        let history = stack.kubectl(&format!("get --raw {path}"))?.json()?;
        anyhow::ensure!(history["changes"].as_array().is_some_and(|changes| !changes.is_empty()), "{history}");
        Ok(())
    })
}

/// Creates the archive's volumes. Returns the objects that the release served from them.
fn restore_volumes() -> anyhow::Result<Vec<Value>> {
    let fixtures = format!("--volume={FIXTURES}:/fixtures:ro");
    let tar = |mounts: &[String], arguments: &[&str]| {
        let mut run = vec!["run", "--rm", "--network=none", &fixtures];
        run.extend(mounts.iter().map(String::as_str));
        docker(&[&run[..], &["debian:bookworm-slim", "tar", "--file", ARCHIVE], arguments].concat())
    };
    let listing = tar(&[], &["--list"])?;
    let volumes = listing.lines().filter_map(|path| path.strip_prefix("volumes/")?.strip_suffix('/'));
    let volumes = volumes.filter(|name| !name.contains('/'));
    let mounts: Vec<_> = volumes.map(|name| format!("--volume=trireme_{name}:/volumes/{name}")).collect();
    tar(&mounts, &["--extract", "--numeric-owner", "volumes"])?;
    let mut list: Value = serde_json::from_str(&tar(&[], &["--extract", "--to-stdout", "objects.json"])?)?;
    Ok(serde_json::from_value(list["items"].take())?)
}
