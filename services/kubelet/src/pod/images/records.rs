//! Pull records: an image that was pulled with a Secret may be used only by Pods that have that Secret.
//!
//! The records are in upstream's format below `--root-dir` (`image_manager/pulled`, and `image_manager/pulling` for
//! pulls in progress), so they survive a restart or a change of kubelet. A pull is recorded before it begins: after an
//! interrupted pull, every Pod must pull the image again.

use super::keyring::{Credential, without_tag};
use crate::error::{Error, Result};
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use trireme_proto::runtime::v1 as pb;

const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
/// The maximum number of Secrets recorded for an image, beyond those that it was pulled with.
const MAX_SECRETS: usize = 100;

/// The images for which a Pod's credentials are verified (`imagePullCredentialsVerificationPolicy`).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Verification {
    /// `NeverVerify`: no images.
    Never,
    /// `NeverVerifyPreloadedImages`: the images that a kubelet pulled.
    #[default]
    NotPreloaded,
    /// `NeverVerifyAllowlistedImages`: all images except these repositories, or prefixes that end in `/`.
    NotListed(Vec<String>),
    /// `AlwaysVerify`: all images.
    Always,
}

impl Verification {
    /// Parses upstream's policy names. `list` is `preloadedImagesVerificationAllowlist`.
    pub(crate) fn parse(name: &str, list: &[String]) -> Result<Self> {
        match name {
            "NeverVerify" => Ok(Self::Never),
            "" | "NeverVerifyPreloadedImages" => Ok(Self::NotPreloaded),
            "AlwaysVerify" => Ok(Self::Always),
            "NeverVerifyAllowlistedImages" => {
                list.iter().map(|pattern| parse_allowlist_entry(pattern)).collect::<Result<_>>().map(Self::NotListed)
            }
            other => Err(Error::Config(format!("imagePullCredentialsVerificationPolicy: unknown policy \"{other}\""))),
        }
    }

    fn is_required(&self, image: &str, pulled_by_kubelet: bool) -> bool {
        let name = without_tag(image);
        let is_match =
            |pattern: &String| name == pattern || (pattern.ends_with('/') && name.starts_with(pattern.as_str()));
        match self {
            Self::Never => false,
            Self::NotPreloaded => pulled_by_kubelet,
            Self::NotListed(list) => !list.iter().any(is_match),
            Self::Always => true,
        }
    }
}

fn parse_allowlist_entry(pattern: &str) -> Result<String> {
    let name = pattern.strip_suffix("/*").map_or_else(|| pattern.to_owned(), |prefix| format!("{prefix}/"));
    if name.trim() != name || name.contains('*') || matches!(name.as_str(), "" | "/") || without_tag(&name) != name {
        return Err(Error::Config(format!(
            "preloadedImagesVerificationAllowlist: \"{pattern}\" must be a repository, optionally ending in /*"
        )));
    }
    Ok(name)
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PullIntent {
    kind: String,
    api_version: String,
    image: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    kind: String,
    api_version: String,
    last_updated_time: String,
    image_ref: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    credential_mapping: BTreeMap<String, PullCredentials>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PullCredentials {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kubernetes_secrets: Vec<PullSecret>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kubernetes_service_accounts: Vec<serde_json::Value>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    node_pods_accessible: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PullSecret {
    uid: String,
    namespace: String,
    name: String,
    credential_hash: String,
}

impl PullSecret {
    fn from_credential(credential: &Credential) -> Self {
        let (namespace, name, uid) = credential.secret.clone();
        Self { uid, namespace, name, credential_hash: credential.hash() }
    }

    fn is_same_secret(&self, other: &Self) -> bool {
        (&self.namespace, &self.name, &self.uid) == (&other.namespace, &other.name, &other.uid)
    }
}

/// The pull records. One lock covers them all, since they are small and pulls are rare.
#[derive(Debug)]
pub(crate) struct Records {
    pulling: PathBuf,
    pulled: PathBuf,
    verification: Verification,
    /// Pulls in progress, by image.
    in_progress: Mutex<HashMap<String, usize>>,
}

impl Records {
    /// Opens the records below the kubelet's root directory.
    pub(crate) fn open(root: &Path, verification: Verification) -> Result<Self> {
        let [pulling, pulled] = ["pulling", "pulled"].map(|name| root.join("image_manager").join(name));
        for dir in [&pulling, &pulled] {
            let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.map_err(|error| Error::io("create", dir, error))?;
        }
        Ok(Self { pulling, pulled, verification, in_progress: Mutex::default() })
    }

    /// Records the images of pulls that a restart interrupted as usable by no Pod, and drops the records of removed
    /// images.
    pub(crate) fn recover(&self, images: &[pb::Image]) {
        let _lock = self.in_progress.lock();
        let intents: Vec<PullIntent> = read_all(&self.pulling);
        let names = |image: &pb::Image| -> HashSet<String> {
            image.repo_tags.iter().chain(&image.repo_digests).cloned().collect()
        };
        for intent in &intents {
            // Upstream compares names as written, but the runtime reports `busybox` as
            // docker.io/library/busybox:latest.
            let qualified = qualified_name(&intent.image);
            let present_image =
                images.iter().find(|image| names(image).contains(&qualified) || names(image).contains(&intent.image));
            let stored = present_image.map_or(Ok(()), |image| self.record_pull(&intent.image, &image.id, None));
            let outcome = stored.and_then(|()| remove(&self.pulling, &intent.image));
            log_failure(outcome, &intent.image);
        }
        let present: HashSet<&str> = images.iter().map(|image| image.id.as_str()).collect();
        for record in read_all::<Record>(&self.pulled) {
            if !present.contains(record.image_ref.as_str()) {
                log_failure(remove(&self.pulled, &record.image_ref), &record.image_ref);
            }
        }
    }

    /// Records that a pull is about to begin. `image` is the name in the Pod's spec.
    pub(crate) fn record_pull_intent(&self, image: &str) -> Result<()> {
        let mut in_progress = self.in_progress.lock();
        let intent =
            PullIntent { kind: "ImagePullIntent".into(), api_version: API_VERSION.into(), image: image.to_owned() };
        write(&self.pulling, image, &intent)?;
        *in_progress.entry(image.to_owned()).or_default() += 1;
        Ok(())
    }

    /// Records a successful pull. Unless its credential is from a Secret, every Pod may use the image.
    pub(crate) fn pulled(&self, image: &str, image_ref: &str, credential: Option<&Credential>) {
        let mut in_progress = self.in_progress.lock();
        let pull_credentials = match credential.filter(|credential| credential.is_from_secret()) {
            Some(credential) => PullCredentials {
                kubernetes_secrets: vec![PullSecret::from_credential(credential)],
                ..PullCredentials::default()
            },
            None => PullCredentials { node_pods_accessible: true, ..PullCredentials::default() },
        };
        match self.record_pull(image, image_ref, Some(pull_credentials)) {
            Ok(()) => self.finish_pull(&mut in_progress, image),
            // The intent stays on disk, so the image still counts as pulled by a kubelet.
            Err(error) => tracing::error!(%error, image, "failed to write image pull record"),
        }
    }

    /// Records that a pull failed.
    pub(crate) fn failed(&self, image: &str) {
        self.finish_pull(&mut self.in_progress.lock(), image);
    }

    fn finish_pull(&self, in_progress: &mut HashMap<String, usize>, image: &str) {
        match in_progress.get_mut(image) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                in_progress.remove(image);
                log_failure(remove(&self.pulling, image), image);
            }
        }
    }

    /// Whether a Pod with these credentials must pull an image that is present. It must if the record is unreadable.
    pub(crate) fn must_pull(
        &self,
        image: &str,
        image_ref: &str,
        credentials: impl FnOnce() -> Vec<Credential>,
    ) -> bool {
        let _lock = self.in_progress.lock();
        let (record, has_intent) =
            match (read::<Record>(&self.pulled, image_ref), read::<PullIntent>(&self.pulling, image)) {
                (Ok(record), Ok(intent)) => {
                    (record.filter(|r| r.image_ref == image_ref), intent.is_some_and(|intent| intent.image == image))
                }
                (Err(error), _) | (_, Err(error)) => {
                    tracing::warn!(%error, image, "failed to read image pull record");
                    return true;
                }
            };
        if !self.verification.is_required(image, record.is_some() || has_intent) {
            return false;
        }
        let Some(allowed) = record.and_then(|record| record.credential_mapping.get(without_tag(image)).cloned()) else {
            return true;
        };
        if allowed.node_pods_accessible {
            return false;
        }
        let secrets = &allowed.kubernetes_secrets;
        if secrets.is_empty() {
            return true;
        }
        for candidate in
            credentials().iter().filter(|credential| credential.is_from_secret()).map(PullSecret::from_credential)
        {
            let hash_matches = secrets.iter().any(|secret| secret.credential_hash == candidate.credential_hash);
            let same_secret = secrets.iter().find(|secret| secret.is_same_secret(&candidate));
            if !hash_matches && same_secret.is_none() {
                continue;
            }
            // Also accept the same credential in another Secret, and the same Secret with a rotated credential.
            if same_secret.is_none_or(|secret| secret.credential_hash != candidate.credential_hash)
                && secrets.len() < MAX_SECRETS
            {
                let pull_credentials =
                    PullCredentials { kubernetes_secrets: vec![candidate], ..PullCredentials::default() };
                log_failure(self.record_pull(image, image_ref, Some(pull_credentials)), image);
            }
            return false;
        }
        true
    }

    fn record_pull(&self, image: &str, image_ref: &str, pull_credentials: Option<PullCredentials>) -> Result<()> {
        let existing = read::<Record>(&self.pulled, image_ref).unwrap_or_default();
        let mut record = existing.clone().unwrap_or_else(|| Record {
            kind: "ImagePulledRecord".into(),
            api_version: API_VERSION.into(),
            last_updated_time: String::new(),
            image_ref: image_ref.to_owned(),
            credential_mapping: BTreeMap::new(),
        });
        if let Some(pull_credentials) = pull_credentials {
            merge(record.credential_mapping.entry(without_tag(image).to_owned()).or_default(), pull_credentials);
        }
        if existing.as_ref() == Some(&record) {
            return Ok(());
        }
        let now = Timestamp::now();
        record.last_updated_time = Timestamp::from_second(now.as_second()).unwrap_or(now).to_string();
        write(&self.pulled, image_ref, &record)
    }
}

fn merge(existing: &mut PullCredentials, new: PullCredentials) {
    if existing.node_pods_accessible {
        return;
    }
    if new.node_pods_accessible {
        *existing = new;
        return;
    }
    for secret in new.kubernetes_secrets {
        existing.kubernetes_secrets.retain(|other| !other.is_same_secret(&secret));
        existing.kubernetes_secrets.push(secret);
    }
    let order = |secret: &PullSecret| (secret.namespace.clone(), secret.name.clone(), secret.uid.clone());
    existing.kubernetes_secrets.sort_by_key(order);
}

fn qualified_name(image: &str) -> String {
    let repository = super::keyring::repository(image);
    format!("{repository}{}", image.strip_prefix(without_tag(image)).filter(|tag| !tag.is_empty()).unwrap_or(":latest"))
}

fn record_path(dir: &Path, name: &str) -> PathBuf {
    let hash: String = Sha256::digest(name.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
    dir.join(format!("sha256-{hash}"))
}

fn read<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<Option<T>> {
    read_at(&record_path(dir, name))
}

fn read_at<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| Error::io("read", path, std::io::Error::new(ErrorKind::InvalidData, error))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("read", path, error)),
    }
}

fn read_all<T: DeserializeOwned>(dir: &Path) -> Vec<T> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_record_file = |path: &PathBuf| {
        path.extension().is_none() && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("sha256-"))
    };
    entries
        .filter(is_record_file)
        .filter_map(|path| {
            read_at(&path).inspect_err(|error| tracing::warn!(%error, "failed to read image pull record")).ok()?
        })
        .collect()
}

/// Writes a file atomically, readable only by root.
fn write(dir: &Path, name: &str, value: &impl Serialize) -> Result<()> {
    let path = record_path(dir, name);
    let temp_path = path.with_extension("tmp");
    let write_atomically = || -> std::io::Result<()> {
        let bytes = serde_json::to_vec(value)?;
        let mut file =
            std::fs::OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&temp_path)?;
        std::io::Write::write_all(&mut file, &bytes)?;
        file.sync_all()?;
        std::fs::rename(&temp_path, &path)
    };
    write_atomically().map_err(|error| Error::io("write", &path, error))
}

fn remove(dir: &Path, name: &str) -> Result<()> {
    let path = record_path(dir, name);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io("remove", &path, error)),
        _ => Ok(()),
    }
}

fn log_failure(outcome: Result<()>, image: &str) {
    if let Err(error) = outcome {
        tracing::error!(%error, image, "failed to store image pull record");
    }
}

#[cfg(test)]
mod tests {
    use super::super::keyring::{Keyring, tests::secret};
    use super::*;

    const IMAGE: &str = "r.example/private:1";
    const REF: &str = "sha256:0123";

    fn credential(namespace: &str, password: &str) -> Credential {
        let auths = serde_json::json!({"r.example": {"username": "u", "password": password}});
        let mut keyring = Keyring::default();
        keyring.add(&secret(namespace, &auths)).unwrap();
        keyring.lookup("r.example/private").remove(0)
    }

    fn records(dir: &Path, policy: &str) -> Records {
        Records::open(dir, Verification::parse(policy, &["r.example/*".to_owned()]).unwrap()).unwrap()
    }

    #[test]
    fn an_image_pulled_with_a_secret_needs_that_secret() {
        let dir = tempfile::tempdir().unwrap();
        let store = records(dir.path(), "");
        assert!(!store.must_pull(IMAGE, REF, Vec::new), "preloaded");
        store.record_pull_intent(IMAGE).unwrap();
        assert!(store.must_pull(IMAGE, REF, Vec::new), "being pulled");
        store.pulled(IMAGE, REF, Some(&credential("a", "p")));
        for records in [&store, &records(dir.path(), "")] {
            assert!(records.must_pull(IMAGE, REF, Vec::new), "without a secret");
            assert!(records.must_pull(IMAGE, REF, || vec![credential("b", "guessed")]));
            assert!(!records.must_pull(IMAGE, REF, || vec![credential("a", "p")]));
            assert!(records.must_pull("other.example/name:1", REF, || vec![credential("a", "p")]), "by another name");
        }
        assert!(!store.must_pull(IMAGE, REF, || vec![credential("a", "new")]), "the same Secret with new content");
        assert!(!store.must_pull(IMAGE, REF, || vec![credential("b", "new")]), "the same content in another Secret");
        assert!(!records(dir.path(), "NeverVerify").must_pull(IMAGE, REF, Vec::new));
        assert!(!records(dir.path(), "NeverVerifyAllowlistedImages").must_pull(IMAGE, REF, Vec::new));
        assert!(records(dir.path(), "AlwaysVerify").must_pull("x", "sha256:9", Vec::new));
    }

    #[test]
    fn any_pod_may_use_an_anonymously_pulled_image() {
        let dir = tempfile::tempdir().unwrap();
        let store = records(dir.path(), "");
        store.pulled(IMAGE, REF, Some(&credential("a", "p")));
        store.record_pull_intent(IMAGE).unwrap();
        store.pulled(IMAGE, REF, None);
        assert!(!store.must_pull(IMAGE, REF, Vec::new));
    }

    #[test]
    fn an_interrupted_pull_must_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let before = records(dir.path(), "");
        before.record_pull_intent(IMAGE).unwrap();
        before.pulled("gone:1", "sha256:9", None);
        let after = records(dir.path(), "");
        after.recover(&[pb::Image { id: REF.into(), repo_tags: vec![IMAGE.into()], ..Default::default() }]);
        assert!(after.must_pull(IMAGE, REF, || vec![credential("a", "p")]));
        assert_eq!(std::fs::read_dir(&after.pulling).unwrap().count(), 0);
        assert_eq!(std::fs::read_dir(&after.pulled).unwrap().count(), 1, "the record of the removed image was deleted");
        after.record_pull_intent("failed:1").unwrap();
        after.failed("failed:1");
        assert_eq!(std::fs::read_dir(&after.pulling).unwrap().count(), 0);
    }

    #[test]
    fn the_file_format_matches_upstream() {
        let dir = tempfile::tempdir().unwrap();
        records(dir.path(), "").pulled(IMAGE, REF, Some(&credential("a", "p")));
        // Name: sha256 of the reference, as upstream's cacheFilename.
        let entry = std::fs::read_dir(dir.path().join("image_manager/pulled")).unwrap().next().unwrap().unwrap();
        assert_eq!(
            entry.file_name().to_string_lossy(),
            "sha256-e88869a38f28b0cae0822c86d31346990e58b58e2f118b87c002b3ab4f842a71"
        );
        let value: serde_json::Value = serde_json::from_slice(&std::fs::read(entry.path()).unwrap()).unwrap();
        assert_eq!((&value["kind"], &value["imageRef"]), (&"ImagePulledRecord".into(), &REF.into()));
        let stored = &value["credentialMapping"]["r.example/private"]["kubernetesSecrets"][0];
        assert_eq!(stored["namespace"], "a");
        // sha256 of {"username":"u","password":"p"}.
        assert_eq!(stored["credentialHash"], HASH);
    }

    const HASH: &str = "edbd57ca9372e64eb1c9070ecf3a049ac553596b0529acf034c7a71d4e618e88";

    #[test]
    fn policies() {
        assert!(Verification::parse("Other", &[]).is_err());
        for bad in ["", "*", "/*", "a*b/*", "a:1", " a"] {
            assert!(Verification::parse("NeverVerifyAllowlistedImages", &[bad.to_owned()]).is_err(), "{bad}");
        }
    }
}
