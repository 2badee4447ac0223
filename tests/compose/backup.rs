//! The backup and restore commands of docs/guides/backup.md.

use std::{fs::File, path::Path, process::Command};

use anyhow::ensure;

use crate::stack::Stack;

fn compose_run(service: &str) -> Command {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docker-compose.yml");
    let mut command = Command::new(std::env::var_os("DOCKER").unwrap_or_else(|| "docker".into()));
    command.args(["compose", "--file"]).arg(file).args(["run", "--rm", "-T", service]);
    command.env("TRIREME_BACKUP_PASSPHRASE", "throwaway");
    command
}

/// Replaces the volumes of the shared stack, and leaves it running.
#[test]
fn a_backup_is_restored_into_new_volumes() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("backup")?;
    let secret = r#"{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"k": "v"}}"#;
    stack.kubectl_with_stdin("apply --namespace backup -f -", secret)?.ok()?;
    let before = stack.items("secrets --namespace backup")?;
    let file = tempfile::NamedTempFile::new()?;
    ensure!(compose_run("backup").stdout(File::create(&file)?).status()?.success(), "the backup failed");
    let verified = compose_run("restore").arg("--verify-only").stdin(File::open(&file)?).status()?;
    ensure!(verified.success(), "the backup is not intact");

    stack.compose(&["exec", "store-1", "test", "-e", "/marker/store-started"])?;
    stack.compose(&["down", "--volumes", "--timeout=0"])?;
    ensure!(compose_run("restore").stdin(File::open(&file)?).status()?.success(), "the restore failed");
    stack.scale_workers(1)?;

    // The kubeconfig is the one from before the restore.
    assert_eq!(stack.items("secrets --namespace backup")?, before);
    trireme_testkit::poll::until("a Pod serves again", std::time::Duration::from_secs(180), || {
        stack.kubectl("exec --namespace backup deployment/web -- /echo get web:80/")?.ok()
    })?;
    stack.kubectl("delete namespace backup --wait=false")?.ok().map(drop)
}
