//! A stock kube-apiserver on Trireme's store.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options, poll};

use super::{log_tail, upstream_binary};
use crate::support::{KillOnDrop, LONG_TIMEOUT, items};

const BINARY: &str = "kube-apiserver";

/// The two API servers take turns on the same port, and each must read what the other wrote.
#[test]
#[ignore = "needs a stock kube-apiserver in KUBE_APISERVER; run `cargo xtask drop-in`"]
fn a_stock_api_server_shares_the_store_with_trireme() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes 0 --only store,apiserver --store-members 3"))?;
    let kubectl = |args: &str| cluster.kubectl(args)?.ok().with_context(|| log_tail(&cluster, BINARY));
    kubectl("create secret generic first --from-literal=key=value")?;
    cluster.stop()?;
    cluster.start_only("store")?;
    let stock = start(&cluster)?;
    poll::until("kube-apiserver to be ready", LONG_TIMEOUT * 2, || kubectl("get --raw /readyz"))?;
    ensure!(kubectl("get secret first -o jsonpath={.data.key}")? == "dmFsdWU=");

    kubectl("create configmap item-0")?;
    let mut watch = cluster.kubectl_command(&["get", "configmaps", "--watch", "-o", "name", "--request-timeout=90s"]);
    let mut watch = KillOnDrop(watch.stdout(Stdio::piped()).spawn()?);
    let events = BufReader::new(watch.0.stdout.take().context("stdout")?).lines();
    kubectl("create secret generic second --from-literal=key=value")?;
    kubectl("create deployment web --image=web")?;
    kubectl("scale deployment web --replicas=3")?;
    let conflict = cluster.kubectl("label deployment web a=b --resource-version=1")?;
    ensure!(conflict.stderr.contains("Conflict"), "{conflict:?}");
    cluster.kill("store-1")?;
    for n in 1..5 {
        poll::until("a write", LONG_TIMEOUT, || {
            cluster.apply(&format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: item-{n}}}"))
        })?;
    }
    let expected: Vec<String> = (0..5).map(|n| format!("configmap/item-{n}")).collect();
    assert_eq!(events.take(5).collect::<Result<Vec<_>, _>>()?, expected);
    assert_eq!(items(&cluster, "get configmaps --chunk-size=2 -o json")?.len(), 5);
    kubectl("delete configmap item-0")?;

    drop((watch, stock));
    cluster.start()?;
    ensure!(kubectl("get secret second -o jsonpath={.data.key}")? == "dmFsdWU=");
    ensure!(kubectl("get deployment web -o jsonpath={.spec.replicas}")? == "3");
    assert_eq!(items(&cluster, "get configmaps -o json")?.len(), 4);
    Ok(())
}

fn start(cluster: &Cluster) -> anyhow::Result<KillOnDrop> {
    let stores = ["store", "store-2", "store-3"].map(|name| Ok(format!("https://127.0.0.1:{}", cluster.port(name)?)));
    let mut command = Command::new(upstream_binary(BINARY)?);
    command.current_dir(cluster.state().join("pki")).args([
        &format!("--etcd-servers={}", stores.into_iter().collect::<anyhow::Result<Vec<_>>>()?.join(",")),
        &format!("--secure-port={}", cluster.port("apiserver")?),
        "--etcd-cafile=store-ca.crt",
        "--etcd-certfile=apiserver-store-client.crt",
        "--etcd-keyfile=apiserver-store-client.key",
        "--tls-cert-file=apiserver.crt",
        "--tls-private-key-file=apiserver.key",
        "--token-auth-file=tokens.csv",
        "--encryption-provider-config=encryption.yaml",
        "--service-account-key-file=sa.pub",
        "--service-account-signing-key-file=sa.key",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--authorization-mode=Node,RBAC",
    ]);
    let log = File::create(cluster.state().join("logs").join(format!("{BINARY}.log")))?;
    Ok(KillOnDrop(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?))
}
