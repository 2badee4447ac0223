//! The directory that holds a cluster's keys and certificates.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use rand::Rng as _;

use crate::{
    Ca, CaName, Error, Identity,
    ca::load_or_generate_key,
    encryption,
    files::{self, Visibility},
};

/// A certificate and its key, PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate.
    pub cert: PathBuf,
    /// The key, PKCS#8.
    pub key: PathBuf,
}

/// A directory of keys and certificates, with the CAs to issue more.
#[derive(Debug)]
pub struct Pki {
    dir: PathBuf,
    cas: [Ca; 3],
}

impl Pki {
    /// Opens `dir`, and generates anything missing: the CAs, the service account signing keys (ES256), the encryption
    /// key for Secrets, and the administrator's token.
    ///
    /// # Errors
    /// A file cannot be read or written, or has invalid contents.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(|e| Error::file(dir, e))?;
        make_private_if_unused(dir).map_err(|e| Error::file(dir, e))?;
        let dir = dir.canonicalize().map_err(|e| Error::file(dir, e))?;
        let [cluster, store, front_proxy] = CaName::ALL;
        let cas = [Ca::open(&dir, cluster)?, Ca::open(&dir, store)?, Ca::open(&dir, front_proxy)?];
        let pki = Self { dir, cas };
        let signing_key = load_or_generate_key(&pki.service_account_key())?;
        let (file, public_key) = (pki.service_account_public_key(), signing_key.public_key_pem());
        if !fs::read(&file).is_ok_and(|stored| stored == public_key.as_bytes()) {
            files::write(&file, public_key.as_bytes(), Visibility::Public)?;
        }
        encryption::ensure_config(&pki.encryption_config())?;
        pki.ensure_admin_token()?;
        Ok(pki)
    }

    /// The certificate and key of `identity`, issued if they are missing or no longer valid.
    ///
    /// # Errors
    /// A file cannot be read or written, or a name cannot be certified.
    pub fn issue(&self, identity: &Identity) -> Result<Pair, Error> {
        self.ca(identity.ca).issue(&self.dir, identity)?;
        Ok(Pair {
            cert: self.dir.join(format!("{}.crt", identity.file)),
            key: self.dir.join(format!("{}.key", identity.file)),
        })
    }

    /// One of the CAs.
    #[must_use]
    pub fn ca(&self, name: CaName) -> &Ca {
        let [cluster, store, front_proxy] = &self.cas;
        match name {
            CaName::Cluster => cluster,
            CaName::Store => store,
            CaName::FrontProxy => front_proxy,
        }
    }

    /// The path of a CA's certificate.
    #[must_use]
    pub fn ca_file(&self, name: CaName) -> PathBuf {
        self.dir.join(format!("{}.crt", name.file()))
    }

    /// Private key that signs service account tokens, PKCS#8 of a P-256 key.
    #[must_use]
    pub fn service_account_key(&self) -> PathBuf {
        self.dir.join("sa.key")
    }

    /// The matching public key.
    #[must_use]
    pub fn service_account_public_key(&self) -> PathBuf {
        self.dir.join("sa.pub")
    }

    /// The EncryptionConfiguration of the API server.
    #[must_use]
    pub fn encryption_config(&self) -> PathBuf {
        self.dir.join("encryption.yaml")
    }

    /// The static token file of the API server: `admin` of `system:masters`.
    #[must_use]
    pub fn token_file(&self) -> PathBuf {
        self.dir.join("tokens.csv")
    }

    /// The administrator's bearer token.
    ///
    /// # Errors
    /// The token file cannot be read.
    pub fn admin_token(&self) -> Result<String, Error> {
        let path = self.token_file();
        let text = fs::read_to_string(&path).map_err(|e| Error::file(&path, e))?;
        Ok(text.split(',').next().unwrap_or_default().to_owned())
    }

    fn ensure_admin_token(&self) -> Result<(), Error> {
        let path = self.token_file();
        if path.exists() {
            return Ok(());
        }
        files::write(&path, admin_token_line().as_bytes(), Visibility::Secret)
    }

    /// The file with the password of the bundled PostgreSQL, generated if it is missing.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn database_password(&self) -> Result<PathBuf, Error> {
        let path = self.dir.join("database-password");
        if !path.exists() {
            files::write(&path, random_secret().as_bytes(), Visibility::Secret)?;
        }
        Ok(path)
    }
}

/// A directory with other files, or with the sticky bit, may be shared and keeps its mode. Secrets have mode 0600 anyway.
fn make_private_if_unused(dir: &Path) -> std::io::Result<()> {
    const STICKY: u32 = 0o1000;
    let is_empty = fs::read_dir(dir)?.flatten().all(|entry| entry.file_name() == "lost+found");
    if is_empty && fs::metadata(dir)?.permissions().mode() & STICKY == 0 {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// A line of the token file, with a new token.
pub(crate) fn admin_token_line() -> String {
    format!("{},admin,admin,\"system:masters\"\n", random_secret())
}

fn random_secret() -> String {
    let mut bytes = [0_u8; 24];
    rand::rng().fill_bytes(&mut bytes);
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reopening_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let read = |f: &str| fs::read(dir.path().join(f)).unwrap();
        let member = Identity::store_member("s1", &["10.0.0.1".into()]);
        Pki::open(dir.path()).unwrap().issue(&member).unwrap();
        let before: Vec<_> = ["ca.crt", "sa.key", "tokens.csv", "encryption.yaml", "store-s1.crt"].map(read).into();
        Pki::open(dir.path()).unwrap().issue(&member).unwrap();
        let after: Vec<_> = ["ca.crt", "sa.key", "tokens.csv", "encryption.yaml", "store-s1.crt"].map(read).into();
        assert_eq!(before, after);
    }

    #[test]
    fn only_an_unused_directory_is_made_private() {
        let parent = tempfile::tempdir().unwrap();
        fs::set_permissions(&parent, fs::Permissions::from_mode(0o755)).unwrap();
        for (dir, mode) in [(parent.path().join("new"), 0o700), (parent.path().to_owned(), 0o755)] {
            Pki::open(&dir).unwrap();
            assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, mode);
        }
    }

    #[test]
    fn new_address_reissues_with_the_same_key() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path()).unwrap();
        let first = pki.issue(&Identity::store_member("s1", &[])).unwrap();
        let (cert, key) = (fs::read(&first.cert).unwrap(), fs::read(&first.key).unwrap());
        pki.issue(&Identity::store_member("s1", &["10.0.0.9".into()])).unwrap();
        assert_ne!(cert, fs::read(&first.cert).unwrap());
        assert_eq!(key, fs::read(&first.key).unwrap());
    }

    #[test]
    fn secrets_are_readable_by_their_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        Pki::open(dir.path()).unwrap();
        for f in ["ca.key", "store-ca.key", "front-proxy-ca.key", "sa.key", "tokens.csv", "encryption.yaml"] {
            let mode = fs::metadata(dir.path().join(f)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{f}");
        }
    }

    #[test]
    fn client_certificate_has_kubernetes_subject() {
        let dir = tempfile::tempdir().unwrap();
        let pair = Pki::open(dir.path()).unwrap().issue(&Identity::kubelet("n1")).unwrap();
        let pem = fs::read(&pair.cert).unwrap();
        let (_, block) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        assert_eq!(block.parse_x509().unwrap().subject().to_string(), "CN=system:node:n1, O=system:nodes");
    }
}
