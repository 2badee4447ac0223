//! How the cost of MCP's calls and of `trireme dump` grows with a cluster's Secrets, whose values they must hide.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, kubectl, trireme_binary};

use crate::harness::table::median;

const SIZES: [usize; 2] = [1000, 10_000];
const ROUNDS: usize = 3;
const MEMORY_LIMIT: u64 = 1 << 30;
const COMMANDS: [&str; 5] = ["list", "get", "why", "try", "dump"];

pub(crate) fn measure() -> anyhow::Result<()> {
    let limit = MemoryLimit::new()?;
    let mut seconds = Vec::new();
    for size in SIZES {
        let cluster = Cluster::up(Options::new("--only store,apiserver,controllers"))?;
        for first in (0..size).step_by(500) {
            let secrets = String::from_iter((first..first + 500).map(|index| secret(index).to_string()));
            cluster.kubectl_with(&["create", "--validate=false", "--filename=-"], &secrets)?.ok()?;
        }
        for command in COMMANDS {
            let rounds = (0..ROUNDS).map(|_| time(&limit, &cluster, command).context(command));
            seconds.push(median(&rounds.collect::<anyhow::Result<Vec<_>>>()?));
        }
    }
    println!("| Command | {} Secrets | {} Secrets | ratio |\n|---|---|---|---|", SIZES[0], SIZES[1]);
    let (small, large) = seconds.split_at(COMMANDS.len());
    for ((command, small), large) in COMMANDS.iter().zip(small).zip(large) {
        println!("| {command} | {small:.2} s | {large:.2} s | **{:.1}** |", large / small);
    }
    Ok(())
}

fn secret(index: usize) -> Value {
    let pem = |label: &str, lines: usize| {
        let lines = (0..lines).map(|_| BASE64_STANDARD.encode(rand::random::<[u8; 48]>()) + "\n");
        format!("-----BEGIN {label}-----\n{}-----END {label}-----\n", String::from_iter(lines))
    };
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/tls",
        "metadata": {"name": format!("tls-{index}")},
        "stringData": {"tls.crt": pem("CERTIFICATE", 54), "tls.key": pem("PRIVATE KEY", 25)},
    })
}

fn time(limit: &MemoryLimit, cluster: &Cluster, name: &str) -> anyhow::Result<f64> {
    let directory = tempfile::tempdir()?;
    let mut trireme = limit.command(&trireme_binary()?);
    trireme.env("KUBECONFIG", cluster.kubeconfig()).current_dir(&directory);
    let started = Instant::now();
    match name {
        "list" => call(trireme, name, &json!({"kind": "namespaces"}))?,
        "get" => call(trireme, name, &json!({"object": "secret/tls-0"}))?,
        "why" => call(trireme, name, &json!({}))?,
        "try" => call(trireme, name, &json!({"delete": ["secret/tls-0"]}))?,
        _ => {
            trireme.arg(name);
            kubectl::run(trireme, "")?.ok()?;
        }
    }
    Ok(started.elapsed().as_secs_f64())
}

fn call(mut trireme: Command, tool: &str, arguments: &Value) -> anyhow::Result<()> {
    let mut server = trireme.arg("mcp").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = server.stdin.take().context("no input")?;
    let mut lines = BufReader::new(server.stdout.take().context("no output")?).lines();
    let client = json!({"name": "load-tests", "version": "1"});
    let hello = json!({"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client});
    writeln!(input, "{}", json!({"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello}))?;
    lines.next().context("the server has exited")??;
    writeln!(input, "{}", json!({"jsonrpc": "2.0", "method": "notifications/initialized"}))?;
    let params = json!({"name": tool, "arguments": arguments});
    writeln!(input, "{}", json!({"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": params}))?;
    let answer: Value = serde_json::from_str(&lines.next().context("the server has exited")??)?;
    drop(input);
    server.wait()?;
    ensure!(answer["result"]["content"].is_array() && answer["result"]["isError"] != true, "{answer}");
    Ok(())
}

/// A cgroup whose processes are killed beyond [`MEMORY_LIMIT`], so that a regression cannot exhaust the machine.
struct MemoryLimit(PathBuf);

impl MemoryLimit {
    fn new() -> anyhow::Result<Self> {
        let (hierarchy, file) = match Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            true => ("/sys/fs/cgroup", "memory.max"),
            false => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        };
        let limit = Self(Path::new(hierarchy).join(format!("trireme-secrets-{}", std::process::id())));
        std::fs::create_dir(&limit.0).context("cannot create a cgroup, which needs root")?;
        std::fs::write(limit.0.join(file), MEMORY_LIMIT.to_string())?;
        Ok(limit)
    }

    fn command(&self, program: &Path) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-ec", r#"echo $$ >"$0/cgroup.procs"; exec "$@""#]).arg(&self.0).arg(program);
        shell
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}
