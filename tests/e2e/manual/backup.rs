//! `docs/guides/backup.md`.

use anyhow::ensure;

use super::Project;
use crate::{
    host::{hide_directory, isolate},
    pages::{CHECKOUT, blocks_of},
};

/// Runs the store member `store-$n` at 127.0.0.$n, with the flags that Compose gives it.
const STORE_MEMBER: &str = "./trireme-store --name=store-$n --data-dir=original-$n \
    --initial-cluster=store-1=https://store-1:2380,store-2=https://store-2:2380,store-3=https://store-3:2380 \
    --listen-client-urls=https://127.0.0.$n:2379 --advertise-client-urls=https://store-$n:2379 \
    --listen-peer-urls=https://127.0.0.$n:2380 --initial-advertise-peer-urls=https://store-$n:2380 \
    --listen-metrics-urls=http://127.0.0.$n:2381 --client-cert-auth=true \
    --cert-file=pki/store-store-$n.crt --key-file=pki/store-store-$n.key --trusted-ca-file=pki/store-ca.crt \
    --peer-cert-file=pki/store-store-$n.crt --peer-key-file=pki/store-store-$n.key \
    --peer-trusted-ca-file=pki/store-ca.crt";

#[test]
fn a_cluster_is_saved_and_replaced() -> anyhow::Result<()> {
    let [example, schedule, replace] = blocks_of("a_cluster_is_saved_and_replaced")?;
    hide_directory("/var/backups")?;
    let mut project = Project::new()?;

    // The page's cluster has two nodes. This one has none, because `backup::` restores Pods and volumes.
    let shell = &mut project.shell;
    shell.ignore(r"[\d.]+\ KiB | \d+\ keys | --nodes\ \d")?;
    shell.run("trireme up --nodes 0; export KUBECONFIG=$PWD/.trireme/kubeconfig; kubectl create configmap saved")?;

    shell.paste(&example)?;
    shell.run("kubectl create configmap later")?;

    shell.paste(&schedule)?;
    shell.wait_for("trireme restore /var/backups/trireme/*.backup --verify-only")?;

    shell.paste(&replace)?;
    let names = shell.run("kubectl get configmaps -o name")?;
    ensure!(names.contains("configmap/saved") && !names.contains("configmap/later"), "{names}");
    Ok(())
}

#[test]
fn a_store_without_a_state_directory_is_saved() -> anyhow::Result<()> {
    let [other_deployments] = blocks_of("a_store_without_a_state_directory_is_saved")?;
    isolate()?;
    let project = Project::new()?;
    let shell = &project.shell;

    // An empty store cannot be saved, so its data comes from an earlier backup. Two members are a quorum.
    shell.run(&format!(
        r#"printf '127.0.0.1 localhost store-1\n127.0.0.2 store-2\n127.0.0.3 store-3\n' >hosts
        mount --bind hosts /etc/hosts
        TRIREME_BACKUP_PASSPHRASE=throwaway trireme restore {CHECKOUT}/tests/fixtures/backup-format-1.backup \
            --data-dirs original-1,original-2,original-3 --pki-dir pki
        trireme pki --store-members store-1=store-1,store-2=store-2,store-3=store-3
        ln -s "$(command -v trireme)" trireme-store"#,
    ))?;
    let _members = [shell.start(&format!("n=1; {STORE_MEMBER}"))?, shell.start(&format!("n=2; {STORE_MEMBER}"))?];
    shell.wait_for("curl --fail --silent --fail-early http://127.0.0.1:2381/readyz http://127.0.0.2:2381/readyz")?;

    shell.paste(&other_deployments)?;
    shell.run("ls data-1/* data-2/* data-3/*").map(drop)
}
