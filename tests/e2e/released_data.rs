//! The directories and backups that releases wrote open at another path with all their data.

mod kept_options;
mod named;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_machine::state::StateDir;
use trireme_machinery::tree;
use trireme_testkit::netns::Namespace;
use trireme_testkit::poll::{self, TIMEOUT};
use trireme_testkit::{Cluster, Options, kubectl, trireme_binary};

use crate::host::{hide_directory, isolate, sh, status};
use crate::machines::Router;
use crate::support::{LONG_TIMEOUT, http_get};

/// See `fixtures/state-4a31a68.md`.
const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/state-4a31a68.tar.gz");
/// See the files of the same names that end in `.md`.
const FULL_STATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/state-1e9fc20.tar.gz");
const JOINED_NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/node-1e9fc20.tar.gz");
const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/backup-1e9fc20.backup");
/// See `fixtures/state-b28896e.md`.
const STATE_WITH_SPANS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/state-b28896e.tar.gz");
const BACKUP_WITH_FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/backup-b28896e.backup");
/// See `fixtures/state-cb269ec7.md`.
const STATE_WITH_CHECKPOINT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/state-cb269ec7.tar.gz");
/// The query that `objects.json` of [`FULL_STATE`] records.
const LIST: &str = "get configmaps,secrets,services,persistentvolumeclaims -n released --show-managed-fields -o json";

fn extract(archive: &str, directory: &Path) -> anyhow::Result<()> {
    ensure!(Command::new("tar").args(["-xzf", archive, "-C"]).arg(directory).status()?.success(), "{archive}");
    Ok(())
}

fn read_json(file: &Path) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

#[test]
fn a_released_state_directory_opens_at_another_path() -> anyhow::Result<()> {
    // The recorded ports are free in a new network namespace.
    Namespace::new("data")?.run(read_and_write)
}

fn read_and_write() -> anyhow::Result<()> {
    let cluster = Cluster::new(Options::new("--only store,apiserver"))?;
    let parent = cluster.state().parent().unwrap().to_owned();
    extract(ARCHIVE, &parent)?;
    let recorded = read_json(&parent.join("objects.json"))?;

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

#[test]
fn a_released_cluster_and_its_joined_node_return_with_their_data() -> anyhow::Result<()> {
    // The recorded ports, and the host's network, are free.
    isolate()?;
    let router = Router::new()?;
    let cluster = Cluster::new(Options::new("--no-metrics-server --set recorder.retention=876000h"))?;
    let mut machine = router.add_machine("east", 81)?;
    let parent = cluster.state().parent().unwrap().to_owned();
    extract(FULL_STATE, &parent)?;
    extract(JOINED_NODE, machine.state_dir().parent().unwrap())?;
    // Unlike a cluster's directory, a joined node's is not meant to move.
    let settings_file = machine.state_dir().join("node.json");
    let settings = fs::read_to_string(&settings_file)?;
    fs::write(&settings_file, settings.replace("/tmp/format-2/node", machine.state_dir().to_str().unwrap()))?;

    cluster.start()?;
    machine.start("trireme agent")?;
    let recorded = read_json(&parent.join("objects.json"))?;
    assert_eq!(cluster.kubectl(LIST)?.json()?, recorded);
    for (arguments, file) in [("history configmap/settings -n released", "history"), ("audit --user ann", "audit")] {
        let output = poll::until(arguments, LONG_TIMEOUT, || {
            let mut command = Command::new(trireme_binary()?);
            command.args(arguments.split(' ')).args(["-o", "json", "--kubeconfig"]).arg(cluster.kubeconfig());
            kubectl::run(command, "")?.json()
        })?;
        let expected = read_json(&parent.join(format!("{file}.json")))?;
        let key = if file == "history" { "changes" } else { "records" };
        assert!(expected[key].as_array().is_some_and(|records| records.len() >= 2));
        assert_eq!(output[key], expected[key]);
    }
    for node in ["node-1", "east"] {
        let read = || cluster.kubectl(&format!("exec -n released deployment/on-{node} -- /echo cat /data/file"))?.ok();
        assert_eq!(poll::until("the volume", LONG_TIMEOUT, read)?, format!("written on {node}\n"));
    }

    let kubelet = read_json(&machine.state_dir().join("pids/kubelet-1.json"))?["arguments"].to_string();
    assert!(kubelet.contains("--shared-disk=true"), "the upgrade turned on disk eviction");

    // A new address shows that the cloud-controller has taken over, and that it can write to its database.
    cluster.kubectl("create service loadbalancer new --tcp=80")?.ok()?;
    cluster.kubectl("wait service/new --for=jsonpath={.status.loadBalancer.ingress} --timeout=120s")?.ok()?;
    let address = load_balancer_address(&recorded)?;
    assert_ne!(cluster.kubectl("get service new -o jsonpath={.status.loadBalancer.ingress[0].ip}")?.ok()?, address);
    assert_eq!(load_balancer_address(&cluster.kubectl(LIST)?.json()?)?, address);
    poll::until("the load balancer", LONG_TIMEOUT, || http_get(&address, 80, "/")).map(drop)
}

fn load_balancer_address(list: &Value) -> anyhow::Result<String> {
    let mut objects = list["items"].as_array().into_iter().flatten();
    let address = objects.find_map(|object| object["status"]["loadBalancer"]["ingress"][0]["ip"].as_str());
    address.map(str::to_owned).context("no load balancer")
}

#[test]
fn a_released_backup_opens_with_or_without_the_byte_order_mark_and_keeps_its_addresses() -> anyhow::Result<()> {
    let (cluster, directory) = (Cluster::new(Options::new("--only store,apiserver"))?, tempfile::tempdir()?);
    extract(FULL_STATE, directory.path())?;
    let recorded = read_json(&directory.path().join("objects.json"))?;
    let restore = |passphrase: &[u8], flags: &[&str]| {
        let file = directory.path().join("passphrase");
        fs::write(&file, passphrase)?;
        let mut command = Command::new(trireme_binary()?);
        command.args(["restore", BACKUP]).args(flags).arg("--passphrase-file").arg(file);
        command.arg("--state-dir").arg(cluster.state());
        kubectl::run(command, "")?.ok()
    };
    restore(&Vec::from_iter("\u{feff}throwaway\r\n".encode_utf16().flat_map(u16::to_le_bytes)), &[])?;
    cluster.start()?;
    assert_eq!(cluster.kubectl(LIST)?.json()?, recorded);
    let network = read_json(&cluster.state().join("instance.json"))?["network"].take();
    assert_eq!(format!("{}.{}.{}.129", network[0], network[1], network[2]), load_balancer_address(&recorded)?);
    restore(b"throwaway", &["--verify-only"]).map(drop)
}

#[test]
fn released_spans_and_a_backup_with_files_open_whole() -> anyhow::Result<()> {
    // The recorded ports are free.
    isolate()?;
    let options = || Options::new("--only store,apiserver,recorder --set recorder.retention=876000h");
    let original = Cluster::new(options())?;
    let recorded = original.state().parent().unwrap().to_owned();
    extract(STATE_WITH_SPANS, &recorded)?;
    let trace = read_json(&recorded.join("trace.json"))?;
    assert!(trace["spans"].as_array().is_some_and(|spans| spans.len() > 20));
    let check = |cluster: &Cluster| {
        cluster.start()?;
        assert_eq!(cluster.kubectl(LIST)?.json()?, read_json(&recorded.join("objects.json"))?);
        let history = poll::until("the history", LONG_TIMEOUT, || {
            let mut command = Command::new(trireme_binary()?);
            command.args("history configmap/settings -n released -o json".split(' '));
            command.env("KUBECONFIG", cluster.kubeconfig());
            kubectl::run(command, "")?.json()
        })?;
        assert_eq!(history["changes"], read_json(&recorded.join("history.json"))?["changes"]);
        let file = sh(&format!("cat {}/nodes/1/local-path/*/file", cluster.state().display()))?;
        assert_eq!(file, "written on node-1\n");
        anyhow::Ok(())
    };
    check(&original)?;
    let id = fs::read_to_string(recorded.join("trace-id"))?;
    let stored = original.kubectl(&format!("get --raw /apis/history.trireme.dev/v1/traces/{id}"))?.json()?;
    // The trace got more spans between the recorded response and `down`.
    let lost = tree::items(&trace["spans"]).find(|span| tree::items(&stored["spans"]).all(|stored| stored != *span));
    assert_eq!(lost, None);

    // That release has the object only in a span's name.
    let mut command = Command::new(trireme_binary()?);
    command.args(["trace", id.trim(), "--jaeger=", "-o", "json"]).env("KUBECONFIG", original.kubeconfig());
    let explained = kubectl::run(command, "")?.json()?;
    for name in ["reconcile deployment released/web", "sync pod released/web-767d9ccb7f-wwpjj"] {
        assert!(tree::items(&explained["path"]).any(|span| span["name"] == name), "{}", explained["path"]);
    }
    original.stop()?;

    let restored = Cluster::new(options())?;
    let mut restore = Command::new(trireme_binary()?);
    restore.args(["restore", BACKUP_WITH_FILES, "--state-dir"]).arg(restored.state());
    restore.env("TRIREME_BACKUP_PASSPHRASE", "throwaway");
    kubectl::run(restore, "")?.ok()?;
    check(&restored)
}

#[test]
fn a_released_checkpoint_generation_specification_and_backup_series_continue() -> anyhow::Result<()> {
    // A series of backups belongs to its path, and a machine of a control plane to its address.
    let recorded = Path::new("/tmp/release-4");
    isolate()?;
    hide_directory(recorded.to_str().unwrap())?;
    sh("ip link add eth0 up type veth peer name unplugged; ip link set unplugged up
        ip address add 198.51.100.2/24 dev eth0; ip route add default via 198.51.100.1")?;
    extract(STATE_WITH_CHECKPOINT, recorded)?;
    let cluster = Cluster::new(Options::new("--no-metrics-server --no-console --set recorder.retention=876000h"))?;
    std::os::unix::fs::symlink(recorded.join("state"), cluster.state())?;
    let trireme = |arguments: &str| {
        let mut command = Command::new(trireme_binary()?);
        command.args(arguments.split(' ')).current_dir(recorded).env("KUBECONFIG", cluster.kubeconfig());
        kubectl::run(command, "")
    };
    let generation = read_json(&recorded.join("state/generation.json"))?;
    cluster.start()?;

    let history = StateDir::existing(&cluster.state()).unwrap().history()?;
    assert!(history.generation.supersedes(&Default::default()));
    assert_eq!(serde_json::to_value(history)?, generation);
    let specification = trireme("config view --state-dir state -o json")?.json()?;
    assert_eq!(specification, read_json(&recorded.join("specification.json"))?);

    let last_backup = || anyhow::Ok(status(&cluster.state())?.1["backup"]["last"].take());
    let first = read_json(&recorded.join("status.json"))?["backup"]["last"].take();
    assert_eq!(last_backup()?, first);
    let file = first["location"].as_str().unwrap();
    trireme(&format!("restore --verify-only {file}"))?.ok()?;
    // Retention deletes only the files of its own series.
    trireme("config set --state-dir state backup.keep=1 backup.volumes=true")?.ok()?;
    poll::until("the next backup replaces the released one", LONG_TIMEOUT, || {
        ensure!(last_backup()? != first && !Path::new(file).exists());
        Ok(())
    })?;
    let template = r#"go-template={{index .data "rollout.json" | base64decode}}"#;
    let rollout =
        cluster.kubectl_with(&["get", "secret/trireme-specification", "-nkube-system", "-o", template], "")?;
    let rollout = rollout.json()?;
    let released = read_json(&recorded.join("rollout.json"))?;
    assert!(rollout["revision"].as_u64() > released["revision"].as_u64(), "{rollout}");
    assert_eq!(rollout["changes"]["set.kubelet.max-pods"], released["changes"]["set.kubelet.max-pods"]);

    cluster.kubectl("get configmap/later -n released")?.ok()?;
    trireme("test reset installed")?.ok()?;
    let contents = |list: Value| {
        json!(Vec::from_iter(tree::items(&list["items"]).map(|it| [&it["metadata"]["uid"], &it["data"]])))
    };
    let restored = cluster.kubectl("get configmap/settings secret/db -n released -o json")?.json()?;
    assert_eq!(contents(restored), contents(read_json(&recorded.join("checkpoint.json"))?));
    assert!(cluster.kubectl("get configmap/later -n released")?.stderr.contains("NotFound"));
    Ok(())
}
