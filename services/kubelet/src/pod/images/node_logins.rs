//! The registry logins that every Pod of the node may use: those in Docker's configuration files.

use super::keyring::{Credential, Keyring};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The files are read at each pull, so a new login needs no restart.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeLogins {
    files: Vec<PathBuf>,
}

impl NodeLogins {
    /// Upstream also searches the kubelet's home directory. That is the developer's own under `trireme up`, whose logins
    /// only `--docker-login` passes on.
    pub(crate) fn new(root_dir: &Path, extra_file: Option<PathBuf>) -> Self {
        Self { files: [root_dir.join("config.json")].into_iter().chain(extra_file).collect() }
    }

    /// The credentials for a repository. A file that cannot be used is logged, and does not stop the pull.
    pub(super) async fn lookup(&self, repository: &str) -> Vec<Credential> {
        let mut keyring = Keyring::default();
        for file in &self.files {
            let added = match tokio::fs::read(file).await {
                Ok(contents) => keyring.add_docker_config(&contents),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error.to_string()),
            };
            if let Err(error) = added {
                tracing::warn!(error, file = %file.display(), "failed to read the node's registry logins");
            }
        }
        keyring.lookup(repository)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn each_file_gives_its_logins_only_to_their_own_registries() {
        let root = tempfile::tempdir().unwrap();
        let extra = root.path().join("extra.json");
        let logins = NodeLogins::new(root.path(), Some(extra.clone()));
        let users = async |repository| {
            Vec::from_iter(logins.lookup(repository).await.iter().map(|credential| credential.auth().username))
        };
        assert!(users("a.example/app").await.is_empty());

        // With a credential store, `docker login` leaves an empty entry.
        let auths = json!({"auths": {"a.example": {"auth": "YW5uOnB3"}, "b.example": {}}, "credsStore": "pass"});
        std::fs::write(root.path().join("config.json"), auths.to_string()).unwrap();
        std::fs::write(&extra, "not JSON").unwrap();
        assert_eq!(users("a.example/app").await, ["ann"]);
        assert!(users("b.example/app").await.is_empty());

        let auths = json!({"auths": {"b.example": {"username": "bob", "password": "pw"}}});
        std::fs::write(&extra, auths.to_string()).unwrap();
        assert_eq!(users("b.example/app").await, ["bob"]);
        assert!(!logins.lookup("b.example/app").await[0].is_from_secret());
    }
}
