//! The start, the reset and the fork of a test server. Without a reset, a test gets a clean cluster by starting a new
//! etcd and kube-apiserver, so that is the peer of all three.

use std::{
    ffi::OsStr,
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kube::Client;
use serde_json::{Value, json};
use trireme_pki::{Identity, Pki};
use trireme_testkit::trireme_binary;

use crate::{
    harness::{
        server::{Binaries, Server},
        table::{Table, median},
    },
    memory::Memory,
};

const TESTING: &str = "/apis/testing.trireme.dev/v1";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WIDGETS: &str = "/apis/bench.trireme.test/v1/namespaces/default/widgets";
const FORKED_OBJECTS: usize = 2000;
const CHANGES: usize = 200;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Path of the etcd binary to compare with.
    #[arg(long, env = "ETCD")]
    etcd: PathBuf,
    /// Path of the kube-apiserver binary to compare with, and to fork.
    #[arg(long, env = "KUBE_APISERVER")]
    kube_apiserver: PathBuf,
    /// Number of rounds.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of resets over which memory and disk use are followed.
    #[arg(long, default_value_t = 400)]
    resets: usize,
}

/// A `trireme` that serves until its input is closed.
struct Session {
    process: Child,
    kubeconfig: PathBuf,
    seconds_to_start: f64,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let pki = Pki::open(directory.path())?;
    let source = directory.path().join("source");
    let mut table = Table::default();
    for _ in 0..options.rounds {
        let started = Instant::now();
        let upstream = Server::start(&Binaries::upstream(&options.etcd, &options.kube_apiserver), &pki).await?;
        let peer = started.elapsed().as_secs_f64();
        upstream.write_kubeconfig(&source, &pki, &Identity::user("bench", Some("system:masters")))?;
        let source_client = crate::connect(&source).await?;
        fill(&source_client, FORKED_OBJECTS).await?;
        let fork = Session::start(&["fork".as_ref(), "--kubeconfig".as_ref(), source.as_os_str()])?;
        let fork_client = crate::connect(&fork.kubeconfig).await?;
        for path in [CONFIG_MAPS, WIDGETS] {
            ensure!(list(&source_client, path).await? == list(&fork_client, path).await?, "the fork's {path} differ");
        }
        drop(upstream);

        let server = Session::start(&["test", "server"].map(OsStr::new))?;
        let client = checkpoint(&server).await?;
        let results = [
            ("start, s", server.seconds_to_start),
            ("reset of 200 changes, s", change_and_reset(&client).await?),
            ("fork of 2,000 objects, s", fork.seconds_to_start),
        ];
        for (name, seconds) in results {
            table.record(name, 0, seconds);
            table.record(name, 1, peer);
        }
    }
    println!("{table}");
    follow_resets(options.resets).await
}

async fn follow_resets(resets: usize) -> anyhow::Result<()> {
    let server = Session::start(&["test", "server"].map(OsStr::new))?;
    let client = checkpoint(&server).await?;
    let mut seconds = Vec::new();
    let started = Instant::now();
    println!("| resets | elapsed, s | memory, MiB | disk, MiB |\n|---|---|---|---|");
    for count in 1..=resets {
        seconds.push(change_and_reset(&client).await?);
        if count % 50 == 0 {
            let disk = size(&server.kubeconfig.with_file_name("data"))? as f64 / f64::from(1 << 20);
            println!("| {count} | {} | {:.0} | {disk:.0} |", started.elapsed().as_secs(), server.memory()?);
        }
    }
    let slowest = seconds.iter().copied().fold(0.0, f64::max);
    println!("\nThe median reset took {:.3} s, and the slowest {slowest:.3} s.", median(&seconds));
    Ok(())
}

async fn checkpoint(server: &Session) -> anyhow::Result<Client> {
    let client = crate::connect(&server.kubeconfig).await?;
    let checkpoint = json!({"apiVersion": "testing.trireme.dev/v1", "kind": "Checkpoint", "metadata": {"name": "a"}});
    post(&client, &format!("{TESTING}/checkpoints"), &checkpoint).await?;
    Ok(client)
}

/// Returns the seconds that the reset took.
async fn change_and_reset(client: &Client) -> anyhow::Result<f64> {
    fill(client, CHANGES).await?;
    let reset = json!({"apiVersion": "testing.trireme.dev/v1", "kind": "Reset", "spec": {"checkpoint": "a"}});
    let started = Instant::now();
    post(client, &format!("{TESTING}/resets"), &reset).await?;
    Ok(started.elapsed().as_secs_f64())
}

/// Creates a definition, and objects of 1 KiB with a finalizer, half of which are custom resources.
async fn fill(client: &Client, count: usize) -> anyhow::Result<()> {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({
        "metadata": {"name": "widgets.bench.trireme.test"},
        "spec": {
            "group": "bench.trireme.test", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    post(client, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await?;
    let deadline = Instant::now() + Duration::from_secs(30);
    while let Err(error) = list(client, WIDGETS).await {
        ensure!(Instant::now() < deadline, "the definition is not served: {error}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let create = async |number: usize| {
        let kinds = [(CONFIG_MAPS, "v1", "ConfigMap"), (WIDGETS, "bench.trireme.test/v1", "Widget")];
        let (path, version, kind) = kinds[number % 2];
        let metadata = json!({"name": format!("object-{number}"), "finalizers": ["bench.trireme.test/keep"]});
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": metadata, "data": {"a": "x".repeat(1024)}});
        post(client, path, &object).await
    };
    stream::iter(0..count).map(create).buffer_unordered(8).try_collect().await
}

async fn post(client: &Client, path: &str, object: &Value) -> anyhow::Result<()> {
    let request =
        http::Request::post(path).header("content-type", "application/json").body(object.to_string().into())?;
    client.request_text(request).await.map(drop).with_context(|| format!("POST {path}"))
}

/// The items of a list, without their resource versions.
async fn list(client: &Client, path: &str) -> anyhow::Result<Value> {
    let mut items = client.request::<Value>(http::Request::get(path).body(Vec::new())?).await?["items"].take();
    items.as_array_mut().into_iter().flatten().for_each(|item| item["metadata"]["resourceVersion"] = Value::Null);
    Ok(items)
}

fn size(path: &Path) -> anyhow::Result<u64> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum();
    }
    // The store may have removed it since.
    Ok(path.metadata().map_or(0, |file| file.len()))
}

impl Session {
    fn start(arguments: &[&OsStr]) -> anyhow::Result<Self> {
        let started = Instant::now();
        let mut command = Command::new(trireme_binary()?);
        command.args(arguments).args(["--", "sh", "-c", r#"echo "$KUBECONFIG"; exec cat"#]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let line = process.stdout.take().and_then(|output| BufReader::new(output).lines().next());
        let kubeconfig = line.context("the server did not start")??.into();
        Ok(Self { process, kubeconfig, seconds_to_start: started.elapsed().as_secs_f64() })
    }

    /// The memory of its children that is not file-backed, in MiB.
    fn memory(&self) -> anyhow::Result<f64> {
        let children = Command::new("pgrep").args(["-P", &self.process.id().to_string()]).output()?.stdout;
        String::from_utf8(children)?.split_whitespace().map(|pid| Ok(Memory::of(pid.parse()?)?.anonymous)).sum()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _exited = self.process.wait();
    }
}
