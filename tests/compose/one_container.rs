//! The `cluster` image, as a test suite starts it through testcontainers.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use testcontainers::{
    ContainerAsync, ContainerRequest, GenericImage, ImageExt as _,
    core::{IntoContainerPort as _, WaitFor},
    runners::AsyncRunner as _,
};
use trireme_testkit::{kubectl, poll};

use crate::stack::docker;

const READY_LINE: &str = "Ready in ";
const KUBECONFIG: &str = "/var/lib/trireme/kubeconfig";
const TIMEOUT: Duration = Duration::from_secs(180);
const SETTINGS: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}";

fn image(manifest: &str) -> ContainerRequest<GenericImage> {
    GenericImage::new("trireme.test/cluster", "1")
        .with_exposed_port(6443.tcp())
        .with_wait_for(WaitFor::message_on_stdout(READY_LINE))
        .with_startup_timeout(TIMEOUT)
        .with_copy_to("/etc/trireme/manifests/test.yaml", manifest.as_bytes().to_vec())
}

/// Runs kubectl outside the container, through the port that Docker has chosen.
async fn kubectl(container: &ContainerAsync<GenericImage>, arguments: &str) -> anyhow::Result<String> {
    let (home, port) = (tempfile::tempdir()?, container.get_host_port_ipv4(6443).await?);
    let file = home.path().join("kubeconfig");
    fs::write(&file, docker(&["exec", container.id(), "cat", KUBECONFIG])?.replace(":6443", &format!(":{port}")))?;
    kubectl::run(kubectl::command(&file, home.path(), &Vec::from_iter(arguments.split(' '))), "")?.ok()
}

/// Stops the container with SIGTERM, and starts it again.
async fn restart(container: &ContainerAsync<GenericImage>) -> anyhow::Result<()> {
    container.stop_with_timeout(Some(60)).await?;
    let log = String::from_utf8(container.stderr_to_vec().await?)?;
    ensure!(container.exit_code().await? == Some(0), "{log}");
    start_again(container, 2).await
}

async fn start_again(container: &ContainerAsync<GenericImage>, count: usize) -> anyhow::Result<()> {
    container.start().await?;
    poll::until("the ready line is logged again", TIMEOUT, || {
        let log = docker(&["logs", container.id()])?;
        ensure!(log.matches(READY_LINE).count() == count, "{log}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unprivileged_container_runs_the_control_plane() -> anyhow::Result<()> {
    let container = image(SETTINGS).with_user("65532").with_cmd(["--api-name=cluster.example"]).start().await?;
    for name in ["localhost", "cluster.example"] {
        kubectl(&container, &format!("get configmap settings --tls-server-name={name}")).await?;
    }
    kubectl(&container, "get configmap settings --tls-server-name=other.example").await.unwrap_err();
    assert_eq!(kubectl(&container, "get nodes -o name").await?, "");
    kubectl(&container, "create secret generic kept --from-literal=a=b").await?;
    restart(&container).await?;
    assert_eq!(kubectl(&container, "get secret kept -o jsonpath={.data.a}").await?, "Yg==");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_privileged_container_runs_pods_and_survives_restarts() -> anyhow::Result<()> {
    let container = image(include_str!("../../examples/web.yaml")).with_privileged(true).start().await?;
    let serves = async || {
        let check = async || {
            let reply = kubectl(&container, "exec deployment/web -- /echo get web/").await;
            reply.inspect_err(|error| println!("{error:#}")).ok().filter(|reply| reply.contains("web-"))
        };
        poll::until_some("a Pod to reach its Service by name", TIMEOUT, check).await?;
        kubectl(&container, "get deployment web -o jsonpath={.metadata.uid}").await
    };
    let uid = serves().await?;
    restart(&container).await?;
    assert_eq!(serves().await.context("after a stop")?, uid);
    docker(&["kill", container.id()])?;
    docker(&["wait", container.id()])?;
    start_again(&container, 3).await?;
    assert_eq!(serves().await.context("after a kill")?, uid);
    // Commands find the cluster without a flag.
    docker(&["exec", container.id(), "trireme", "dump", "/tmp/dump"])?;
    docker(&["exec", container.id(), "grep", "-q", "node-1", "/tmp/dump/status.txt"])?;
    docker(&["exec", container.id(), "kubectl", "get", "node", "node-1"]).map(drop)
}
