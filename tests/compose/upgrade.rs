//! Volumes created by a release's Compose file must work with the current file.
//!
//! Each test replaces the data of the shared stack, and leaves it running. `fixtures/compose-COMMIT.md` describes its
//! archive.

use std::time::Duration;

use serde_json::Value;
use trireme_testkit::poll;

use crate::stack::{Stack, docker};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");
/// The address of the LoadBalancer Service in the archive of 1e9fc20.
const ADDRESS: &str = "10.87.192.2";
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
fn volumes_and_database_of_1e9fc20_start_with_all_their_data() -> anyhow::Result<()> {
    let archive = Archive::restore("1e9fc20")?;
    archive.load_database()?;
    let stack = Stack::up_with(Some("long-retention.yaml"))?;
    archive.check_objects(&stack, "configmaps,secrets,deployments,services,persistentvolumeclaims")?;

    let exec =
        |command: &str| stack.kubectl(&format!("exec --namespace released deployment/reader -- /echo {command}"));
    let content = poll::until("the volume's Pod runs", TIMEOUT, || exec("cat /data/file")?.ok())?;
    assert_eq!(content.trim(), "released");
    // The first address of the pool is free, so a new allocation would differ.
    let service = stack.kubectl("get service public --namespace released -o json")?.json()?;
    assert_eq!(service["status"]["loadBalancer"]["ingress"][0]["ip"], ADDRESS);
    poll::until("the load balancer responds at its old address", TIMEOUT, || {
        exec(&format!("get {ADDRESS}:80/"))?.ok()
    })?;

    for (file, records, command) in [
        ("history.json", "changes", "history configmap/settings"),
        ("audit.json", "records", "audit --resource configmaps --verb patch --since 2026-01-01"),
    ] {
        let run = format!("run --rm -T --no-deps cli trireme {command} --namespace released -o json");
        let output =
            poll::until("the recorder responds", TIMEOUT, || stack.compose(&run.split(' ').collect::<Vec<_>>()))?;
        let recorded = archive.json(file)?[records].take();
        assert!(recorded.as_array().is_some_and(|records| records.len() >= 2), "{recorded}");
        assert_eq!(serde_json::from_str::<Value>(&output)?[records], recorded, "{file}");
    }
    // It holds the published port, which other tests need.
    stack.kubectl("delete service public --namespace released")?.ok().map(drop)
}

#[test]
fn volumes_of_4a31a68_start_with_all_their_data() -> anyhow::Result<()> {
    let archive = Archive::restore("4a31a68")?;
    let stack = Stack::up()?;
    archive.check_objects(&stack, "configmaps,secrets,deployments,services")?;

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

/// The archives hold a dump instead of PostgreSQL's files, so they would not show that another major version refuses
/// those files, or that another glibc has another version of their collation.
#[test]
fn postgres_keeps_its_major_version_and_its_glibc() -> anyhow::Result<()> {
    let images = Stack::new()?.compose(&["config", "--images"])?;
    assert!(images.lines().any(|image| image.starts_with("postgres:17.") && image.ends_with("-bookworm")), "{images}");
    Ok(())
}

/// The path of a release's archive in a container.
struct Archive(String);

impl Archive {
    /// Replaces the stack's volumes with those of this release.
    fn restore(commit: &str) -> anyhow::Result<Self> {
        Stack::new()?.compose(&["down", "--volumes", "--timeout=0"])?;
        let archive = Self(format!("/fixtures/compose-{commit}.tar.gz"));
        let listing = archive.tar(&[], &["--list"])?;
        let volumes = listing.lines().filter_map(|path| path.strip_prefix("volumes/")?.strip_suffix('/'));
        let volumes = volumes.filter(|name| !name.contains('/'));
        let mounts: Vec<_> = volumes.map(|name| format!("--volume=trireme_{name}:/volumes/{name}")).collect();
        archive.tar(&mounts, &["--extract", "--numeric-owner", "volumes"])?;
        Ok(archive)
    }

    /// Starts PostgreSQL alone, and loads the release's database into it.
    fn load_database(&self) -> anyhow::Result<()> {
        let stack = Stack::new()?;
        stack.compose(&["up", "--detach", "--wait", "--pull=never", "--no-build", "postgres"])?;
        let dump = tempfile::NamedTempFile::new()?;
        std::fs::write(&dump, self.read("postgres.sql")?)?;
        let load = "\"${DOCKER:-docker}\" exec -i \"$0\" psql --username=trireme --set=ON_ERROR_STOP=1 <\"$1\"";
        let postgres = stack.containers(&["postgres"])?.remove(0);
        let output = std::process::Command::new("sh").args(["-c", load, &postgres.id]).arg(dump.path()).output()?;
        anyhow::ensure!(output.status.success(), "psql: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Compares these resources with the objects that the release served.
    fn check_objects(&self, stack: &Stack, resources: &str) -> anyhow::Result<()> {
        let recorded: Vec<Value> = serde_json::from_value(self.json("objects.json")?["items"].take())?;
        let objects = stack.items(&format!("{resources} --namespace released"))?;
        let stored = |object: &Value| [&object["metadata"]["uid"], &object["spec"], &object["data"]].map(Value::clone);
        assert_eq!(objects.iter().map(stored).collect::<Vec<_>>(), recorded.iter().map(stored).collect::<Vec<_>>());
        Ok(())
    }

    fn json(&self, file: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.read(file)?)?)
    }

    fn read(&self, file: &str) -> anyhow::Result<String> {
        self.tar(&[], &["--extract", "--to-stdout", file])
    }

    fn tar(&self, mounts: &[String], arguments: &[&str]) -> anyhow::Result<String> {
        let fixtures = format!("--volume={FIXTURES}:/fixtures:ro");
        let mut run = vec!["run", "--rm", "--network=none", &fixtures];
        run.extend(mounts.iter().map(String::as_str));
        docker(&[&run[..], &["debian:trixie-slim", "tar", "--file", &self.0], arguments].concat())
    }
}
