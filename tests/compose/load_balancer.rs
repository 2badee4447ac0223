//! The cloud-controller under Compose: load balancers on localhost, an Ingress through Traefik, and scaling nodes down.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::json;
use trireme_testkit::{installed, poll, trireme_binary};
use trireme_tests::trace::{check_no_orphans, check_spans};

use crate::{
    jaeger,
    stack::{NODES, Stack, WEB, docker},
};

const TIMEOUT: Duration = Duration::from_secs(120);
const TRAEFIK: &str = include_str!("../../examples/traefik/controller.yaml");
const INGRESS: &str = include_str!("../../examples/traefik/ingress.yaml");
/// This host's address on the stack's network.
const HOST_IP: &str = "10.87.0.1";
const NODE_1_CIDR: &str = "10.87.255.1/32";

#[test]
fn localhost_reaches_a_pod_through_a_load_balancer_and_through_traefik() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    let kubectl =
        |args: &str, input: &str| stack.kubectl_with_stdin(&format!("--namespace=balanced {args}"), input)?.ok();
    kubectl("apply -f -", "apiVersion: v1\nkind: Namespace\nmetadata: {name: balanced}")?;
    // The example ends with its Service's spec, so these fields are appended to it.
    kubectl("apply -f -", &format!("{WEB}  type: LoadBalancer\n  externalTrafficPolicy: Local\n"))?;
    wait_for_response("http://localhost:8080/", &["pod: web-"])?;
    let address = kubectl("get service web -o jsonpath={.status.loadBalancer.ingress[0].ip}", "")?;
    wait_for_response(&format!("http://{address}/"), &["pod: web-", &format!("from: {HOST_IP}:")])?;
    poll::until("the cloud-controller's spans in the apply's trace", TIMEOUT, || {
        let trace = jaeger::latest_deployment_trace()?;
        let spans = [
            ("scheduler", "schedule balanced/web", 2),
            ("cloud-controller", "reconcile service balanced/web", 1),
            ("cloud-controller", "cloud.EnsureLoadBalancer", 1),
            ("apiserver", "PATCH /api/v1/namespaces/{namespace}/services/", 2),
        ];
        check_spans(&trace, &spans).and_then(|()| check_no_orphans(&trace))
    })?;

    load_traefik_image(&stack)?;
    stack
        .kubectl_with_stdin("apply -f -", &TRAEFIK.replace("containers:", "nodeName: node-1\n      containers:"))?
        .ok()?;
    kubectl("apply -f -", INGRESS)?;
    wait_for_response("https://localhost:8443/", &["pod: web-", "X-Forwarded-Proto: https"])?;
    poll::until("why to name the conflict over port 80", TIMEOUT, || {
        let mut why = Command::new(trireme_binary()?);
        why.args(["why", "service/traefik", "--namespace=traefik", "--kubeconfig"]).arg(stack.kubeconfig());
        let diagnosis = String::from_utf8(why.output()?.stdout)?;
        ensure!(
            diagnosis.contains("cloud-controller") && diagnosis.contains("Service balanced/web has it"),
            "{diagnosis}"
        );
        Ok(())
    })?;
    kubectl(r#"patch service web --patch={"spec":{"type":"ClusterIP"}}"#, "")?;
    wait_for_response("http://localhost:8080/", &["pod: web-", "X-Forwarded-Server: traefik-"])?;
    let address = poll::until("the Ingress's address", TIMEOUT, || {
        let address = kubectl("get ingress web -o jsonpath={.status.loadBalancer.ingress[0].ip}", "")?;
        Some(address).filter(|address| !address.is_empty()).context("no address yet")
    })?;
    wait_for_response(&format!("http://{address}/"), &[&format!("X-Forwarded-For: {HOST_IP}\n")])?;

    stack.kubectl_with_stdin("delete --wait=false -f -", TRAEFIK)?.ok()?;
    kubectl("delete namespace balanced --wait=false", "").map(drop)
}

#[test]
fn scaling_down_deletes_the_node_and_moves_its_pods() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.kubectl("wait --for=condition=Ready node --all --timeout=120s")?.ok()?;
    stack.apply_web("shrunk")?;
    stack.kubectl("scale deployment/web --namespace shrunk --replicas=6")?.ok()?;
    stack.wait_for_rollout("shrunk")?;
    let api = stack.api()?;
    let nodes_of_pods = || -> anyhow::Result<BTreeSet<String>> {
        Ok(api.list("/api/v1/namespaces/shrunk/pods")?.iter().map(|pod| pod["spec"]["nodeName"].to_string()).collect())
    };
    assert_eq!(nodes_of_pods()?.len(), NODES);

    stack.compose(&["up", "--detach", "--no-deps", "--no-recreate", &format!("--scale=node={}", NODES - 1), "node"])?;
    // Without the cloud-controller the Pods would stay for 340 s.
    poll::until("the Pods to leave the removed node", Duration::from_secs(240), || {
        let nodes: BTreeSet<_> =
            api.list("/api/v1/nodes")?.iter().map(|node| node["metadata"]["name"].to_string()).collect();
        ensure!(nodes.len() == NODES - 1 && nodes_of_pods()? == nodes, "{nodes:?}");
        Ok(())
    })?;
    stack.wait_for_rollout("shrunk")?;

    stack.kubectl("delete namespace shrunk --wait=false")?.ok()?;
    stack.scale_workers(1)?;
    poll::until("the node to join again", TIMEOUT, || {
        let nodes = api.list("/api/v1/nodes")?;
        let specs = nodes.iter().map(|node| &node["spec"]);
        let usable = specs.filter(|spec| spec["providerID"].is_string() && spec["taints"].is_null()).count();
        ensure!(usable == NODES, "{usable} nodes are usable");
        Ok(())
    })
}

/// Waits for a response that contains all these texts.
fn wait_for_response(url: &str, texts: &[&str]) -> anyhow::Result<()> {
    poll::until(&format!("{texts:?} from {url}"), TIMEOUT, || {
        let body = run(Command::new("curl").args(["-fsS", "--insecure", "--noproxy", "*", "--max-time", "3", url]))?;
        ensure!(texts.iter().all(|text| body.contains(text)), "{body}");
        Ok(())
    })
}

/// Gives node-1 the real Traefik binary under the name of the official image, which cannot be pulled here. The binary
/// is large, so the archive is built by hand and goes to one node only.
fn load_traefik_image(stack: &Stack) -> anyhow::Result<()> {
    let image = TRAEFIK.lines().find_map(|line| line.trim().strip_prefix("image: ")).context("no image")?;
    let binary = fs::canonicalize(installed("bin/traefik")).context("no Traefik: run `cargo xtask setup`")?;
    let directory = tempfile::tempdir()?;
    let layer = directory.path().join("layer.tar");
    // Traefik links no libraries, but is position-independent and needs the dynamic loader.
    let archive = r#"tar -chf "$1" -C "$2" traefik -C / $(cd / && ls lib64/ld-linux* lib/ld-linux* 2>/dev/null)"#;
    run(Command::new("sh").args(["-c", archive, "sh"]).arg(&layer).arg(binary.with_file_name("")))?;
    let digest = format!("sha256:{}", &run(Command::new("sha256sum").arg(&layer))?[..64]);
    let config = json!({
        "architecture": trireme_machinery::go::architecture(),
        "os": "linux",
        "config": {"Entrypoint": ["/traefik"]},
        "rootfs": {"type": "layers", "diff_ids": [digest]},
    });
    let manifest = json!([{"Config": "config.json", "RepoTags": [image], "Layers": ["layer.tar"]}]);
    fs::write(directory.path().join("config.json"), config.to_string())?;
    fs::write(directory.path().join("manifest.json"), manifest.to_string())?;

    let is_node_1 = |id: &String| docker(&["exec", id, "ip", "address"]).is_ok_and(|list| list.contains(NODE_1_CIDR));
    let node = stack.containers(&["node"])?.into_iter().map(|node| node.id).find(is_node_1).context("no node-1")?;
    let import = r#"tar -c manifest.json config.json layer.tar |
        "${DOCKER:-docker}" exec --interactive "$1" ctr --namespace=k8s.io images import --local -"#;
    run(Command::new("sh").args(["-c", import, "sh", &node]).current_dir(&directory)).map(drop)
}

fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
