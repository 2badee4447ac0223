//! Runs a real image, from a registry or the local Docker Engine, and reaches it from the host.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::ensure;
use trireme_testkit::poll;
use trireme_tests::trace::{check_no_orphans, check_spans};

use crate::{
    jaeger,
    registry::{self, NGINX, Registries},
    stack::{NODES, Stack},
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn stdout(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Everything here goes through the `cli` service, as for a user who has only Docker.
#[test]
fn nginx_is_pulled_over_https_traced_and_served_on_localhost() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    let _registries = Registries::start()?;
    let cli = |script: &str| stack.compose(&["run", "--rm", "-T", "cli", "sh", "-ec", script]);
    // The dry run comes first, so that the newest trace of a Deployment is nginx's.
    cli("kubectl apply --dry-run=server -f examples/web.yaml
         kubectl create deployment nginx --image=public.test/nginx:1
         kubectl create service nodeport nginx --tcp=80 --node-port=30080
         kubectl rollout status deployment/nginx --timeout=90s")?;

    let curl = || stdout(Command::new("curl").args(["-fsS", "--noproxy", "*", "-m", "5", "http://127.0.0.1:30080/"]));
    let body = poll::until("nginx's page", TIMEOUT, curl)?;
    assert!(body.contains("Welcome to nginx!"), "{body}");

    poll::until("a trace with the pull", TIMEOUT, || {
        let trace = jaeger::latest_deployment_trace()?;
        let spans = [
            ("scheduler", "schedule default/nginx", 1),
            ("kubelet", "cri.PullImage", 1),
            ("kubelet", "cri.StartContainer", 1),
        ];
        check_spans(&trace, &spans).and_then(|()| check_no_orphans(&trace))
    })?;
    let trace = cli("trireme trace deployment/nginx")?;
    assert!(trace.contains("cri.PullImage"), "{trace}");

    cli("kubectl set image deployment/nginx nginx=public.test/nginx:missing")?;
    poll::until("why to name the image", TIMEOUT, || {
        let why = cli("kubectl why deployment/nginx")?;
        ensure!(why.contains("nginx:missing"), "{why}");
        Ok(())
    })?;
    stack.kubectl("delete deployment,service nginx --wait=false")?.ok().map(drop)
}

#[test]
fn mirrors_private_cas_and_pull_secrets_work() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    let _registries = Registries::start()?;
    let kubectl = |args: &str| stack.kubectl(&format!("--namespace=pulls {args}"))?.ok();
    kubectl("create namespace pulls")?;
    kubectl("wait --for=create serviceaccount/default")?;
    kubectl(
        "create secret docker-registry login --docker-server=private.test --docker-username=tester --docker-password=password",
    )?;
    kubectl("run anonymous --image=private.test/nginx:1 --image-pull-policy=Always")?;
    kubectl("run mirrored --image=mirrored.test/nginx:1")?;
    kubectl(
        r#"run private --image=private.test/nginx:1 --overrides={"spec":{"imagePullSecrets":[{"name":"login"}]}}"#,
    )?;
    kubectl("wait --for=condition=Ready pod/mirrored pod/private --timeout=90s")?;
    poll::until("the anonymous pull to be rejected", TIMEOUT, || {
        let events = kubectl("events --for=pod/anonymous")?;
        ensure!(events.contains("no basic auth credentials"), "{events}");
        Ok(())
    })?;

    // With the nodes' own login, a Pod needs no Secret.
    let login = registry::config_dir()?.join("docker/config.json");
    fs::write(&login, r#"{"auths": {"private.test": {"username": "tester", "password": "password"}}}"#)?;
    let pulled = kubectl("run shared --image=private.test/nginx:1 --image-pull-policy=Always")
        .and_then(|_| kubectl("wait --for=condition=Ready pod/shared --timeout=90s"));
    fs::remove_file(login)?;
    pulled?;

    let images = stack.compose(&["exec", "-T", "node", "trireme", "image", "list"])?;
    assert!(images.contains("trireme.local/pause:1"), "{images}");

    for node in stack.items("nodes")? {
        let runtime = node["status"]["nodeInfo"]["containerRuntimeVersion"].to_string();
        assert!(runtime.contains("containerd://2."), "{runtime}");
    }
    kubectl("delete namespace pulls --wait=false").map(drop)
}

#[test]
fn a_local_image_is_loaded_on_every_node() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    let trireme = Path::new(&std::env::var("TRIREME_BIN")?).join("trireme");
    let output = stdout(Command::new(trireme).args(["image", "load", NGINX]))?;
    assert_eq!(output.trim(), format!("loaded {NGINX} on node-1, node-2, node-3"));
    for n in 1..=NODES {
        let placement = format!(r#"--overrides={{"spec":{{"nodeName":"node-{n}"}}}}"#);
        stack
            .kubectl(&format!(
                "run loaded-{n} --labels=test=load --image={NGINX} --image-pull-policy=Never {placement}"
            ))?
            .ok()?;
    }
    stack.kubectl("wait --for=condition=Ready pod --selector=test=load --timeout=90s")?.ok()?;
    stack.kubectl("delete pod --selector=test=load --wait=false")?.ok().map(drop)
}
