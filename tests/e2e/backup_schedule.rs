//! The backups that the specification schedules, to a directory and to MinIO.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use rand::Rng as _;
use regex::Regex;
use serde_json::Value;
use trireme_testkit::{Cluster, Options, installed, kubectl, poll, trireme_binary};

use crate::{
    host::status,
    support::{KillOnDrop, LONG_TIMEOUT, without_add_ons},
};

const KEY_ID: &str = "throwaway";
const SECRET: &str = "throwaway-s3cret";
/// An old backup of another machine.
const FOREIGN: &str = "trireme-20010101T000000Z-other-00000000.backup";

/// An S3 server with the bucket `backups`, and a certificate that only `ca_file` vouches for.
struct Minio {
    url: String,
    ca_file: PathBuf,
    _process: KillOnDrop,
}

impl Minio {
    fn start(directory: &Path) -> anyhow::Result<Self> {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let certificates = directory.join("certificates");
        let ca_file = certificates.join("public.crt");
        fs::create_dir(&certificates)?;
        fs::write(&ca_file, identity.cert.pem())?;
        fs::write(certificates.join("private.key"), identity.signing_key.serialize_pem())?;
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let mut command = Command::new(installed("bin/minio"));
        command.args(["server", "--quiet", &format!("--address={address}"), "--certs-dir"]).arg(certificates);
        command.arg(directory.join("minio")).env_clear().env("HOME", directory).stdout(Stdio::null());
        command.envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
        let process = KillOnDrop(command.spawn().context("cannot run minio")?);
        let minio = Self { url: format!("https://{address}"), ca_file, _process: process };
        poll::until("the bucket", LONG_TIMEOUT, || minio.request("", &["--request", "PUT"]))?;
        Ok(minio)
    }

    /// Calls it with curl, which shares no code with the client under test.
    fn request(&self, path: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "60"]).args(arguments);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY_ID}:{SECRET}")]);
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--cacert"]).arg(&self.ca_file);
        curl.arg(format!("{}/backups{path}", self.url));
        kubectl::run(curl, "")?.ok()
    }

    /// The names of the objects in `site/`.
    fn files(&self) -> anyhow::Result<Vec<String>> {
        let listing = self.request("", &[])?;
        Ok(Regex::new("<Key>site/([^<]+)")?.captures_iter(&listing).map(|key| key[1].to_owned()).collect())
    }
}

fn trireme(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(trireme_binary()?);
    command.args(arguments).arg("--state-dir").arg(cluster.state());
    kubectl::run(command, "")?.ok()
}

/// Sets fields of the section `backup`.
fn configure(cluster: &Cluster, fields: &[(&str, &str)]) -> anyhow::Result<()> {
    let fields = Vec::from_iter(fields.iter().map(|(name, value)| format!("backup.{name}={value}")));
    trireme(cluster, &Vec::from_iter(["config", "set"].into_iter().chain(fields.iter().map(String::as_str)))).map(drop)
}

/// Waits until `status` reports a backup whose location passes the check, and returns it.
fn wait_for_backup(cluster: &Cluster, is_expected: impl Fn(&str) -> bool) -> anyhow::Result<Value> {
    poll::until("a backup", LONG_TIMEOUT, || {
        let (_, mut report) = status(&cluster.state())?;
        let is_done = report["backup"]["last"]["location"].as_str().is_some_and(&is_expected);
        ensure!(report["backup"]["warning"].is_null(), "{}", report["backup"]);
        ensure!(is_done && !report["warnings"].to_string().contains("backup"), "{}", report["warnings"]);
        Ok(report["backup"]["last"].take())
    })
}

fn wait_for_warning(cluster: &Cluster, cause: &str) -> anyhow::Result<()> {
    poll::until(cause, LONG_TIMEOUT, || {
        let (code, report) = status(&cluster.state())?;
        ensure!(code == 0 && report["warnings"].to_string().contains(cause), "{report}");
        Ok(())
    })
}

fn file_name(backup: &Value) -> anyhow::Result<String> {
    backup["location"].as_str().and_then(|it| it.rsplit('/').next()).map(str::to_owned).context("no location")
}

#[test]
#[ignore = "needs MinIO: cargo xtask test --only s3"]
fn backups_are_scheduled_uploaded_pruned_and_restored() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name).display().to_string();
    let minio = Minio::start(directory.path())?;
    minio.request(&format!("/site/{FOREIGN}"), &["--request", "PUT", "--data", "foreign"])?;
    let cluster = Cluster::up(without_add_ons("--nodes 0 --no-console"))?;

    // The first backup is taken at once, and the next ones on the schedule.
    configure(&cluster, &[("schedule", "@every 1s"), ("keep", "1")])?;
    let local = cluster.state().join("data/backups");
    let first = local.join(file_name(&wait_for_backup(&cluster, |_| true)?)?);
    poll::until("a newer backup replaces the first", LONG_TIMEOUT, || {
        ensure!(!first.exists() && fs::read_dir(&local)?.count() > 0, "not yet");
        Ok(())
    })?;

    let write_credentials = |secret| {
        fs::write(path("aws"), format!("[default]\naws_access_key_id={KEY_ID}\naws_secret_access_key={secret}\n"))
    };
    write_credentials("wrong-s3cret")?;
    let server: [(&str, &str); 2] = [("s3.endpoint", minio.url.as_str()), ("s3.credentialsFile", &path("aws"))];
    configure(&cluster, &[&server[..], &[("schedule", "0 0 29 2 *"), ("destination", "s3://backups/site")]].concat())?;
    wait_for_warning(&cluster, "invalid peer certificate")?;
    configure(&cluster, &[("s3.caFile", &minio.ca_file.display().to_string())])?;
    wait_for_warning(&cluster, "SignatureDoesNotMatch")?;
    assert_eq!(minio.files()?, [FOREIGN]);
    // A retry reads the file again.
    write_credentials(SECRET)?;
    let small = wait_for_backup(&cluster, |location| location.starts_with("s3://backups/site/"))?;
    assert_eq!(minio.files()?, [FOREIGN.to_owned(), file_name(&small)?]);

    // Random data does not compress, so this backup is uploaded in parts.
    let mut data = vec![0; 9 << 20];
    rand::rng().fill_bytes(&mut data);
    let volume = |cluster: &Cluster| cluster.state().join("nodes/2/local-path/pvc-1");
    fs::create_dir_all(volume(&cluster))?;
    fs::write(volume(&cluster).join("data"), &data)?;
    cluster.kubectl("create configmap precious")?.ok()?;
    fs::write(path("passphrase"), "another-s3cret\n")?;
    configure(&cluster, &[("volumes", "true"), ("passphraseFile", &path("passphrase"))])?;
    let large = file_name(&wait_for_backup(&cluster, |location| small["location"] != location)?)?;
    poll::until("only this machine's older backup is deleted", LONG_TIMEOUT, || {
        let files = minio.files()?;
        ensure!(files == [FOREIGN, &large], "{files:?}");
        Ok(())
    })?;
    let log = cluster.log("agent");
    assert!(log.contains("saved backup") && !log.contains("s3cret"), "{log}");
    drop(cluster);

    minio.request(&format!("/site/{large}"), &["--output", &path("download")])?;
    let restored = Cluster::new(Options::new("--only store,apiserver"))?;
    trireme(&restored, &["restore", &path("download"), "--passphrase-file", &path("passphrase")])?;
    assert!(fs::read(volume(&restored).join("data"))? == data);
    restored.start()?;
    restored.kubectl("get configmap precious")?.ok()?;
    // The restored cluster has the schedule too, and leaves the original's backups alone.
    let own = file_name(&wait_for_backup(&restored, |_| true)?)?;
    assert_eq!(minio.files()?, [FOREIGN, &large, &own]);
    Ok(())
}
