//! `trireme rotate-keys` replaces every shared key of a running cluster.

use std::{fs, path::Path, time::Instant};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Output, kubectl, poll};

use crate::{
    lan::{Host, Lan},
    machines::{check_connectivity, deploy_echo_on},
    site::Site,
    support::LONG_TIMEOUT,
    traffic::{Probe, Writer},
};

const SHARED_KEYS: [&str; 6] =
    ["ca.key", "store-ca.key", "front-proxy-ca.key", "sa.key", "tokens.csv", "encryption.yaml"];
const TOKEN_SECRET: &str = "
apiVersion: v1
kind: Secret
metadata: {name: robot, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
";

fn shared_keys(host: &Host) -> anyhow::Result<Vec<String>> {
    SHARED_KEYS.iter().map(|name| Ok(fs::read_to_string(host.state_dir().join("pki").join(name))?)).collect()
}

fn kubectl_with(kubeconfig: &Path, server: &Host, line: &str, input: &str) -> anyhow::Result<Output> {
    let server = format!("--server=https://{}:6443", server.address);
    let arguments = Vec::from_iter([&server, "--tls-server-name=kubernetes"].into_iter().chain(line.split(' ')));
    kubectl::run(kubectl::command(kubeconfig, kubeconfig.parent().context("no parent")?, &arguments), input)
}

#[test]
fn a_host_and_its_node_get_new_keys_and_reject_the_old_ones() -> anyhow::Result<()> {
    let (lan, directory) = (Lan::new()?, tempfile::tempdir()?);
    let (host, mut worker) = (lan.add_host("node-1", 1)?, lan.add_host("worker", 9)?);
    host.trireme("up --no-examples --no-metrics-server")?.ok()?;
    let join_command = host.trireme("token create")?.ok()?;
    worker.join(&join_command, "")?;
    let (current, old) = (host.state_dir().join("kubeconfig"), directory.path().join("old"));
    let kubectl = |line: &str| kubectl_with(&current, &host, line, "");
    ["node-1", "worker"].iter().try_for_each(|node| deploy_echo_on(&kubectl, node))?;
    kubectl("create secret generic password --from-literal=a=b")?.ok()?;
    kubectl_with(&current, &host, "apply -f -", TOKEN_SECRET)?.ok()?;
    kubectl_with(&current, &host, "apply -f -", &TOKEN_SECRET.replacen("robot", "fixed", 1))?.ok()?;
    kubectl("wait secret/fixed --for=jsonpath={.data.token}")?.ok()?;
    kubectl(r#"patch secret/fixed -p {"immutable":true}"#)?.ok()?;
    let read_tokens = || {
        let in_pod =
            kubectl("exec on-worker -- /echo cat /var/run/secrets/kubernetes.io/serviceaccount/token")?.ok()?;
        anyhow::Ok([in_pod, kubectl("get secret robot -o go-template={{.data.token|base64decode}}")?.ok()?])
    };
    let old_tokens = poll::until("the tokens", LONG_TIMEOUT, read_tokens)?;
    let (old_keys, containers) = (shared_keys(&host)?, kubectl("get pods -o jsonpath={..containerID}")?.ok()?);
    fs::copy(&current, &old)?;
    let old_certificate = directory.path().join("node.pem");
    fs::copy(worker.state_dir().join("nodes/1/kubelet/pki/kubelet-client-current.pem"), &old_certificate)?;
    // All of these trust only the old CA.
    let old_credentials = [
        "--context=trireme".to_owned(),
        format!("--token={}", old_tokens[0]),
        format!("--token={}", old_tokens[1]),
        format!("--token=none --client-certificate={0} --client-key={0}", old_certificate.display()),
    ];
    let is_accepted = |flags: &String| {
        let output = kubectl_with(&old, &host, &format!("get --raw /api {flags}"), "")?;
        ensure!(output.code == 0 || output.stderr.contains("You must be logged in"), "{}", output.stderr);
        Ok(output.code == 0)
    };

    assert!(host.trireme("rotate-keys --finish")?.stderr.contains("without --finish first"));
    let create = |fields: &str| {
        kubectl_with(&current, &host, "create -f -", &format!("apiVersion: testing.trireme.dev/v1\n{fields}"))?.ok()
    };
    create("kind: Checkpoint\nmetadata: {name: before}")?;
    kubectl("delete secret password")?.ok()?;
    let output = host.trireme("rotate-keys")?.ok()?;
    // It must bring back neither the old encryption key's value nor the join token.
    create("kind: Reset\nmetadata: {name: last}\nspec: {checkpoint: before}")?;
    assert!(output.contains("the token in the Secret default/robot"), "{output}");
    assert!(host.status()?["warnings"].to_string().contains("rotate-keys --finish"));
    assert!(host.trireme("token create")?.stderr.contains("being rotated"));
    assert_eq!(old_credentials.iter().map(is_accepted).collect::<anyhow::Result<Vec<_>>>()?, [true; 4]);

    assert!(host.trireme("rotate-keys --finish")?.stderr.contains("add --force"));
    let finished = host.trireme("rotate-keys --finish --force")?;
    assert!(finished.stderr.contains("warning: the token in the immutable Secret default/fixed"), "{finished:?}");
    finished.ok()?;
    let error = create("kind: Reset\nmetadata: {name: last}\nspec: {checkpoint: before}").unwrap_err();
    assert!(error.to_string().contains("after the encryption keys have been rotated"), "{error}");
    assert_eq!(old_credentials.iter().map(is_accepted).collect::<anyhow::Result<Vec<_>>>()?, [false; 4]);
    for token in poll::until("the new tokens", LONG_TIMEOUT, read_tokens)? {
        assert!(is_accepted(&format!("--token={token}"))?);
    }
    assert!(old_keys.iter().zip(shared_keys(&host)?).all(|(old, new)| !new.contains(old.as_str())));
    assert_eq!(kubectl("get secret password -o jsonpath={.data.a}")?.ok()?, "Yg==");
    assert_eq!(kubectl("get pods -o jsonpath={..containerID}")?.ok()?, containers);
    check_connectivity(&kubectl, &["node-1", "worker"])?;
    let warnings: [String; 1] = serde_json::from_value(host.wait_until_healthy(0)?["warnings"].take())?;
    assert!(warnings[0].contains("reset the cluster"), "{warnings:?}");
    assert!(!host.trireme("token list")?.ok()?.contains(&join_command.split(' ').nth(4).context("no token")?[..6]));
    Ok(())
}

#[test]
#[allow(clippy::print_stderr, reason = "the times depend on the machine, so they are not asserted")]
fn three_machines_keep_serving_and_resume_an_interrupted_rotation() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "b", "c"], "")?;
    site.kubectl("create secret generic password --from-literal=a=b")?.ok()?;
    let old_keys = shared_keys(&site.servers[0])?;
    site.worker.disconnect()?;
    assert!(site.servers[1].trireme("rotate-keys")?.stderr.contains("`trireme remove worker`"));
    site.worker.connect()?;

    let mut interrupted = site.servers[1].spawn("rotate-keys")?;
    let wait_for_switch = |server: usize| {
        poll::until("a machine to switch", LONG_TIMEOUT * 3, || {
            ensure!(fs::read_to_string(site.servers[server].state_dir().join("pki/rotation"))? == "switched\n");
            Ok(())
        })
    };
    let kubelet = |site: &Site| site.servers[0].pids()?.remove("kubelet-1").context("no kubelet");
    wait_for_switch(1)?;
    let old_kubelet = kubelet(&site)?;
    // The third machine must not wait for the leader, which is about to wait for it.
    poll::until("a second rotation to be refused", LONG_TIMEOUT, || {
        let refusal = site.servers[2].trireme("rotate-keys")?.stderr;
        ensure!(refusal.contains("second has begun a rotation"), "{refusal}");
        Ok(())
    })?;
    wait_for_switch(0)?;
    interrupted.kill().and_then(|()| interrupted.wait())?;
    // The agent would continue without the command.
    site.servers[1].restart()?;
    // A machine writes its keys before it restarts its services, and is healthy in between.
    poll::until("the kubelet to restart", LONG_TIMEOUT, || {
        ensure!(kubelet(&site)? != old_kubelet);
        Ok(())
    })?;
    site.servers.iter().try_for_each(|server| server.wait_until_healthy(3).map(drop))?;
    let refusal = site.servers[2].trireme("rotate-keys")?.stderr;
    assert!(refusal.contains("second has begun a rotation"), "{refusal}");
    assert!(site.servers[1].trireme("rotate-keys --finish")?.stderr.contains("without --finish first"));
    site.servers[1].trireme("rotate-keys")?.ok()?;

    site.copy_kubeconfig()?;
    let (writer, started) = (Writer::start(&site.kubeconfig())?, Instant::now());
    let [http, dns] = [Probe::http(&site.load_balancer), Probe::dns(&site.worker)];
    site.servers[1].trireme("rotate-keys --finish --force")?.ok()?;
    let [writes, http, dns] = [writer.longest_gap(started), http.longest_gap(started), dns.longest_gap(started)];
    eprintln!("finishing: longest gap of writes {writes:.1?}, the load balancer {http:.1?}, DNS {dns:.1?}");
    site.verify(writer)?;
    let new_keys = shared_keys(&site.servers[0])?;
    assert!(old_keys.iter().zip(&new_keys).all(|(old, new)| !new.contains(old.as_str())));
    for server in &site.servers {
        assert!(shared_keys(server)? == new_keys, "{}", server.name);
        server.wait_until_healthy(3)?;
    }
    assert_eq!(site.eventually("get pods -o jsonpath={..restartCount}")?, "0 0 0");

    // The new keys are all that a machine needs after a restart.
    site.servers[0].power_off()?;
    site.recover_from_power_off(&[0])?;
    assert_eq!(site.eventually("get secret password -o jsonpath={.data.a}")?, "Yg==");
    site.eventually("top node worker")?;
    site.check_services()
}
