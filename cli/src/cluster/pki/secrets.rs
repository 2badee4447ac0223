//! Stores the PKI directory in Secrets of another cluster, for a control plane that runs in that cluster's Pods.
//!
//! One Secret has all files and is the only source. The Secret of each service has a copy of that service's share. The
//! source is written first, and only over the version that was read, so that concurrent or interrupted runs never hand
//! out keys of two different CAs.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use http::Method;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, ConnectionFlags, RequestBody, escape};

use super::shares::Share;
use crate::ui::terminal;

const JSON: &str = "application/json";

type Files = BTreeMap<String, ByteString>;

/// Which Secrets to use.
#[derive(clap::Args)]
pub(super) struct SecretOptions {
    /// Store the files in this Secret: restore --dir from it first, and update it afterwards. The cluster and namespace
    /// come from the kubeconfig, or from the Pod that runs this command.
    #[arg(long, value_name = "NAME")]
    pub(super) secret: Option<String>,
    /// Also copy the files of each of these services into the Secret NAME-SERVICE.
    #[arg(long, value_name = "SERVICE,…", value_delimiter = ',', requires = "secret")]
    pub(super) secret_shares: Vec<String>,
    /// Labels for the Secrets.
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', requires = "secret", value_parser = parse_label)]
    secret_labels: Vec<(String, String)>,
}

/// The Secrets of one PKI directory.
pub(super) struct Secrets {
    api: Api,
    name: String,
    labels: Vec<(String, String)>,
    shares: Vec<Share>,
    dir: PathBuf,
    /// The source as it was read; `None` on the first run.
    source: Option<Secret>,
}

impl Secrets {
    /// Writes the files of the Secret `name` into `dir`, if there is such a Secret.
    pub(super) async fn restore(
        name: &str,
        options: &SecretOptions,
        shares: Vec<Share>,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let api = Api::open(&ConnectionFlags::default()).await.map_err(|outcome| anyhow!("{outcome}"))?;
        let (name, labels) = (name.to_owned(), options.secret_labels.clone());
        let mut secrets = Self { api, name, labels, shares, dir: dir.to_owned(), source: None };
        secrets.source = secrets.get(&secrets.name).await?;
        match secrets.source.as_ref().and_then(|source| source.data.as_ref()) {
            Some(files) => write_files(dir, files)?,
            None => secrets.ensure_first_run().await?,
        }
        Ok(secrets)
    }

    /// Stores the directory, and then each share.
    pub(super) async fn save(self) -> anyhow::Result<()> {
        let files = read_files(&self.dir)?;
        self.put(&self.name, self.source.clone(), files.clone()).await?;
        for share in &self.shares {
            let name = self.name_of(share);
            let mut shared = files.clone();
            shared.retain(|file, _| share.contains(file));
            self.put(&name, self.get(&name).await?, shared).await?;
        }
        Ok(())
    }

    /// Fails if a service's Secret exists without the source: new keys could not decrypt that cluster's data.
    async fn ensure_first_run(&self) -> anyhow::Result<()> {
        for name in self.shares.iter().map(|share| self.name_of(share)) {
            ensure!(
                self.get(&name).await?.is_none(),
                "Secret {source} is missing or empty, but {name} was derived from it, and new keys would make the cluster's \
                 data unreadable. Restore {source} from a backup, or delete all Secrets {source}-* and the data to start over",
                source = self.name
            );
        }
        Ok(())
    }

    fn name_of(&self, share: &Share) -> String {
        format!("{}-{}", self.name, share.name)
    }

    fn collection_path(&self) -> String {
        format!("/api/v1/namespaces/{}/secrets", escape(&self.api.namespace))
    }

    async fn get(&self, name: &str) -> anyhow::Result<Option<Secret>> {
        match self.api.get(&format!("{}/{}", self.collection_path(), escape(name))).await {
            // The parser's error could quote a key.
            Ok(response) => {
                serde_json::from_value(response.body).map(Some).map_err(|_| anyhow!("{name} is not a Secret"))
            }
            Err(Outcome::Refused(status)) if status.code == 404 => Ok(None),
            Err(outcome) => Err(anyhow!("failed to read Secret {name}: {outcome}")),
        }
    }

    /// Creates a Secret, or updates `current`. Both fail if another run has written it since it was read.
    async fn put(&self, name: &str, current: Option<Secret>, files: Files) -> anyhow::Result<()> {
        let mut secret = current.clone().unwrap_or_default();
        secret.metadata.name = Some(name.to_owned());
        for (key, value) in &self.labels {
            secret.metadata.labels.get_or_insert_default().insert(key.clone(), value.clone());
        }
        secret.data = Some(files);
        let (method, path, action) = match current {
            None => (Method::POST, self.collection_path(), "created"),
            Some(current) if current == secret => return terminal::line(format_args!("secret/{name} unchanged")),
            Some(_) => (Method::PUT, format!("{}/{}", self.collection_path(), escape(name)), "updated"),
        };
        let body = RequestBody::new(JSON, &serde_json::to_value(secret)?);
        let response = self.api.call(method, &path, JSON, Some(body)).await;
        response.map_err(|outcome| anyhow!("failed to write Secret {name}: {outcome}"))?;
        terminal::line(format_args!("secret/{name} {action}"))
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn read_files(dir: &Path) -> anyhow::Result<Files> {
    let mut files = Files::new();
    for name in super::shares::file_names(dir)? {
        let path = dir.join(&name);
        files.insert(name, ByteString(fs::read(&path).with_context(|| path.display().to_string())?));
    }
    Ok(files)
}

/// Fails rather than replace or mix with other keys, which may be the only copy.
fn write_files(dir: &Path, files: &Files) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    ensure!(super::shares::file_names(dir)?.is_empty(), "{} must be empty to be restored from a Secret", dir.display());
    for (name, ByteString(contents)) in files {
        ensure!(Path::new(name).file_name().is_some_and(|file| file == name.as_str()), "{name:?} is not a file name");
        let path = dir.join(name);
        let file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(contents)).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn files(name: &str, contents: &str) -> Files {
        Files::from([(name.to_owned(), ByteString(contents.into()))])
    }

    #[test]
    fn restored_files_are_private_and_never_overwrite() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pki");
        write_files(&dir, &files("ca.key", "first")).unwrap();
        assert_eq!(fs::metadata(dir.join("ca.key")).unwrap().permissions().mode() & 0o777, 0o600);

        let error = write_files(&dir, &files("ca.key", "second")).unwrap_err();
        assert!(error.to_string().contains("must be empty"), "{error}");
        assert_eq!(read_files(&dir).unwrap(), files("ca.key", "first"));
    }

    #[test]
    fn a_key_that_is_a_path_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let error = write_files(&root.path().join("pki"), &files("../ca.key", "key")).unwrap_err();
        assert!(error.to_string().contains("is not a file name"), "{error}");
        assert!(!root.path().join("ca.key").exists());
    }
}
