//! `up --registry`, with the real registry.

use std::{
    net::{TcpListener, TcpStream},
    process::Command,
};

use anyhow::ensure;
use trireme_testkit::{Cluster, poll};

use super::{curl, run, stand_in, up};
use crate::support::{LONG_TIMEOUT, wait_for_ready_pods, without_add_ons};

const IMAGE: &str = "localhost:5000/app:1";
const HOSTING: &str = "get configmap local-registry-hosting --namespace=kube-public --ignore-not-found \
                       --output=jsonpath={.data.localRegistryHosting\\.v1}";
/// The host's address in the test's network namespace.
const HOST_ADDRESS: &str = "198.51.100.2";

#[test]
fn every_node_pulls_from_the_registry_and_its_images_outlive_the_flag() -> anyhow::Result<()> {
    let images = stand_in::registry()?;
    let arguments = format!("--nodes=2 --images={}", images.path().display());
    let cluster = Cluster::new(without_add_ons(&format!("{arguments} --registry")))?;
    let other_server = TcpListener::bind("127.0.0.1:5000")?;
    ensure!(format!("{:#}", cluster.start().unwrap_err()).contains("port 5000 is not available"));
    drop(other_server);
    cluster.start()?;
    assert_eq!(cluster.kubectl(HOSTING)?.ok()?.trim(), r#"host: "localhost:5000""#);
    ensure!(TcpStream::connect((HOST_ADDRESS, 5000)).is_err(), "the registry is reachable from the network");

    push_echo_image(&cluster)?;
    for node in ["node-1", "node-2"] {
        let overrides = format!(r#"--overrides={{"spec":{{"nodeName":"{node}"}}}}"#);
        cluster
            .kubectl(&format!("run {node} --image={IMAGE} --image-pull-policy=Always --labels=app=a {overrides}"))?
            .ok()?;
    }
    wait_for_ready_pods(&cluster, "app=a", 2)?;

    let output = up(&cluster, &arguments)?;
    ensure!(output.code == 0 && output.stderr.contains("its images stay"), "{output:?}");
    assert_eq!(cluster.kubectl(HOSTING)?.ok()?, "");
    poll::until("the registry to stop", LONG_TIMEOUT, || Ok(TcpListener::bind("127.0.0.1:5000").map(drop)?))?;

    up(&cluster, &format!("{arguments} --registry=5001"))?.ok()?;
    assert_eq!(curl(&["http://localhost:5001/v2/app/tags/list"])?.trim(), r#"{"name":"app","tags":["1"]}"#);
    assert_eq!(cluster.kubectl(HOSTING)?.ok()?.trim(), r#"host: "localhost:5001""#);
    Ok(())
}

/// Pushes from the host, with node-1's copy of the image.
fn push_echo_image(cluster: &Cluster) -> anyhow::Result<()> {
    let mut status = Command::new(trireme_testkit::trireme_binary()?);
    let status = status.args(["status", "--output=json", "--state-dir"]).arg(cluster.state()).output()?;
    let status: serde_json::Value = serde_json::from_slice(&status.stdout)?;
    let containerd = status["processes"].as_array().unwrap().iter().find(|process| process["name"] == "containerd-1");
    let mut ctr = Command::new("ctr");
    ctr.args(["--address", containerd.unwrap()["endpoint"].as_str().unwrap(), "--namespace=k8s.io"]);
    run(ctr.args(["images", "push", "--plain-http", IMAGE, "trireme.local/echo:1"])).map(drop)
}
