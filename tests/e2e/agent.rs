//! The agent keeps a cluster running, and `up --config` specifies it.

use std::{fs, process::Command};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use trireme_testkit::{Cluster, Options, Output, kubectl, poll, trireme_binary};

use crate::{
    host::status,
    support::{KillOnDrop, LONG_TIMEOUT, WEB, http_get, wait_for_ready_pods, without_add_ons},
};

fn command(cluster: &Cluster, line: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(trireme_binary()?);
    command.args(line.split(' ')).arg("--state-dir").arg(cluster.state());
    Ok(command)
}

fn trireme(cluster: &Cluster, line: &str) -> anyhow::Result<Output> {
    kubectl::run(command(cluster, line)?, "")
}

/// Kills a process, as a crash does, and returns its pid.
fn crash(cluster: &Cluster, process: &str) -> anyhow::Result<i32> {
    let pid = cluster.pid(process)?;
    Ok(kill(Pid::from_raw(pid), Signal::SIGKILL).map(|()| pid)?)
}

fn wait_until_healthy(cluster: &Cluster) -> anyhow::Result<Value> {
    poll::until("a healthy cluster", LONG_TIMEOUT, || {
        let (code, report) = status(&cluster.state())?;
        ensure!(code == 0, "{}", report["problems"]);
        Ok(report)
    })
}

fn wait_for_problem(cluster: &Cluster, text: &str) -> anyhow::Result<()> {
    poll::until(text, LONG_TIMEOUT, || {
        let problems = status(&cluster.state())?.1["problems"].to_string();
        ensure!(problems.contains(text), "{problems}");
        Ok(())
    })
}

fn container_ids(cluster: &Cluster, count: usize) -> anyhow::Result<Vec<Value>> {
    let pods = wait_for_ready_pods(cluster, "app=web", count)?;
    Ok(pods.iter().map(|pod| pod["status"]["containerStatuses"][0]["containerID"].clone()).collect())
}

#[test]
fn every_killed_process_returns_and_no_pod_restarts() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::default())?;
    cluster.apply(WEB)?;
    let containers = container_ids(&cluster, 2)?;
    let services = Vec::from_iter(cluster.processes()?.into_iter().filter(|name| name != "agent"));
    let pids = || services.iter().map(|name| cluster.pid(name)).collect::<anyhow::Result<Vec<_>>>();

    // A new agent adopts the processes, which are then not its children.
    let before = pids()?;
    crash(&cluster, "agent")?;
    wait_for_problem(&cluster, "agent: exited")?;
    cluster.start()?;
    assert_eq!(pids()?, before);
    for service in &services {
        let killed = crash(&cluster, service)?;
        poll::until(&format!("{service} to restart"), LONG_TIMEOUT, || {
            ensure!(cluster.pid(service)? != killed);
            Ok(())
        })?;
    }
    let report = wait_until_healthy(&cluster)?;
    for process in report["processes"].as_array().context("processes")?.iter().filter(|p| p["name"] != "agent") {
        assert!(process["restarts"].as_u64() >= Some(1), "{process}");
    }
    let metrics = http_get("127.0.0.1", cluster.port("agent")?, "/metrics")?;
    assert!(metrics.contains("trireme_agent_restarts_total{process=\"scheduler\"} 1"), "{metrics}");

    cluster.kubectl("scale deployment web --replicas=3")?.ok()?;
    let after = container_ids(&cluster, 3)?;
    assert!(containers.iter().all(|id| after.contains(id)), "{containers:?} {after:?}");
    Ok(())
}

#[test]
fn a_stopped_process_and_a_store_without_data_stay_down() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,apiserver,scheduler"))?;
    assert!(trireme(&cluster, "down --only schedular")?.stderr.contains("no process named \"schedular\""));
    trireme(&cluster, "down --only scheduler")?.ok()?;
    wait_for_problem(&cluster, "scheduler: stopped")?;

    let (data, aside) = (cluster.state().join("data/store-1"), cluster.state().join("data/aside"));
    fs::rename(&data, &aside)?;
    crash(&cluster, "store-1")?;
    wait_for_problem(&cluster, "store-1: cannot start without")?;
    assert!(!data.exists());
    fs::rename(&aside, &data)?;
    poll::until("the store to return", LONG_TIMEOUT, || cluster.kubectl("create configmap back")?.ok())?;
    wait_for_problem(&cluster, "scheduler: stopped")?;
    cluster.start()?;
    wait_until_healthy(&cluster).map(drop)
}

#[test]
fn a_damaged_recorder_does_not_keep_the_cluster_from_starting() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,apiserver,recorder"))?;
    cluster.stop()?;
    for file in fs::read_dir(cluster.state().join("data/recorder"))? {
        fs::write(file?.path(), "damaged ".repeat(1000))?;
    }
    let output = cluster.start()?;
    assert!(output.contains("warning: continuing without it: recorder"), "{output}");
    cluster.kubectl("create configmap works")?.ok()?;
    wait_for_problem(&cluster, "recorder: ")
}

#[test]
fn a_foreground_cluster_survives_sighup_and_stops_on_sigterm() -> anyhow::Result<()> {
    let cluster = Cluster::new(Options::default())?;
    let up = KillOnDrop(command(&cluster, "up --foreground --no-examples --only store,apiserver")?.spawn()?);
    poll::until("the API server", LONG_TIMEOUT, || cluster.kubectl("get --raw /readyz")?.ok())?;
    let (agent, apiserver) = (Pid::from_raw(up.0.id().try_into()?), cluster.pid("apiserver")?);
    kill(agent, Signal::SIGHUP)?;
    poll::until("the agent to run its binary again", LONG_TIMEOUT, || {
        ensure!(fs::read_to_string(format!("/proc/{agent}/comm"))? == "trireme-agent\n");
        Ok(())
    })?;
    wait_until_healthy(&cluster)?;
    assert_eq!((cluster.pid("agent")?, cluster.pid("apiserver")?), (agent.as_raw(), apiserver));

    // After a crash, options that cannot be applied do not stop what is running.
    drop(up);
    let mut up = KillOnDrop(command(&cluster, "up --foreground --nodes 0 --set apiserver.unknown=1")?.spawn()?);
    wait_until_healthy(&cluster)?;
    assert_eq!(cluster.pid("apiserver")?, apiserver);
    kill(Pid::from_raw(up.0.id().try_into()?), Signal::SIGTERM)?;
    assert!(up.0.wait()?.success());
    assert_eq!(status(&cluster.state())?.1["status"], "Stopped");
    Ok(())
}

#[test]
fn a_foreground_start_is_completed_once_its_processes_are_ready() -> anyhow::Result<()> {
    let (cluster, directory) = (Cluster::new(Options::default())?, tempfile::tempdir()?);
    let [tokens, example, log] = ["tokens.csv", "example.yaml", "log"].map(|name| directory.path().join(name));
    fs::write(&example, "{apiVersion: v1, kind: ConfigMap, metadata: {name: example}}")?;
    let options = format!("--examples {} --set apiserver.token-auth-file={}", example.display(), tokens.display());
    let mut up = command(&cluster, &format!("up --foreground --only store,apiserver {options}"))?;
    let _up = KillOnDrop(up.stderr(fs::File::create(&log)?).spawn()?);
    poll::until("the start to fail", LONG_TIMEOUT, || {
        ensure!(fs::read_to_string(&log)?.contains("warning: apiserver exited"));
        Ok(())
    })?;
    fs::copy(cluster.state().join("pki/tokens.csv"), &tokens)?;
    poll::until("the example", LONG_TIMEOUT, || cluster.kubectl("get configmap example")?.ok()).map(drop)
}

#[test]
fn a_specification_sets_the_address_ranges_and_api_names() -> anyhow::Result<()> {
    let (cluster, directory) = (Cluster::new(without_add_ons(""))?, tempfile::tempdir()?);
    let file = directory.path().join("cluster.yaml");
    let up = |text: &str| {
        fs::write(&file, format!("version: 1\nrecorder: false\nmetricsServer: false\n{text}"))?;
        trireme(&cluster, &format!("up --no-examples --config {}", file.display()))
    };
    let error = up("podCIDR: 172.20.0.0/16\n")?.stderr;
    assert!(error.contains("unknown field `podCIDR`") && error.contains("line 4"), "{error}");
    up("api: {names: [api.example]}\nnetwork: {podCIDR: 172.20.0.0/16, serviceCIDR: 172.21.0.0/24}\n")?.ok()?;
    assert!(up("network: {podCIDR: 172.22.0.0/16}\n")?.stderr.contains("cannot change"));
    // An `up` without the file keeps them.
    assert!(!cluster.start()?.contains("restarted"));

    cluster.apply(WEB)?;
    let pods = wait_for_ready_pods(&cluster, "app=web", 2)?;
    assert!(pods[0]["status"]["podIP"].as_str().is_some_and(|address| address.starts_with("172.20.")), "{}", pods[0]);
    let exec =
        |tool: &str| cluster.kubectl(&format!("--tls-server-name=api.example exec deploy/web -- /echo {tool}"))?.ok();
    assert_eq!(poll::until("DNS", LONG_TIMEOUT, || exec("resolve kubernetes.default"))?, "172.21.0.1\n");
    poll::until("the Service", LONG_TIMEOUT, || exec("get web")).map(drop)
}
