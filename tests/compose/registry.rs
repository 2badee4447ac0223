//! Two TLS registries on the stack's network that serve the same nginx image.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use trireme_testkit::poll;

use crate::stack::docker;

/// The local image that `cargo xtask compose` builds from `tests/compose/Dockerfile`.
pub(crate) const NGINX: &str = "trireme.test/nginx:1";
/// Allows anonymous pulls and mirrors `mirrored.test`. Its CA is in the nodes' system bundle.
const PUBLIC_HOST: &str = "public.test";
/// Requires a password. Its CA is only in containerd's settings for this host.
const PRIVATE_HOST: &str = "private.test";

/// The directory with the certificates and the nodes' registry settings. It is created once, since nodes read CAs at
/// startup.
pub(crate) fn config_dir() -> anyhow::Result<PathBuf> {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("registries");
    let mirror = root.join("certs.d/mirrored.test/hosts.toml");
    let lock = fs::File::create(root.with_extension("lock"))?;
    lock.lock()?;
    if !mirror.exists() {
        write(&root.join("ca-certificates/public.crt"), &issue_certificate(&root, PUBLIC_HOST)?)?;
        write(&root.join("certs.d").join(PRIVATE_HOST).join("ca.crt"), &issue_certificate(&root, PRIVATE_HOST)?)?;
        write(&mirror, &format!("[host.\"https://{PUBLIC_HOST}\"]\ncapabilities = [\"pull\", \"resolve\"]\n"))?;
    }
    fs::create_dir_all(root.join("docker"))?;
    Ok(root)
}

/// Writes a host's serving certificate and key. Returns the certificate of a new CA that signed it.
fn issue_certificate(root: &Path, host: &str) -> anyhow::Result<String> {
    let (ca_key, key) = (
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    );
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, format!("{host} CA"));
    let certificate = CertificateParams::new([host.to_owned()])?.signed_by(&key, &Issuer::from_params(&ca, &ca_key))?;
    write(&root.join(host).join("tls.crt"), &certificate.pem())?;
    write(&root.join(host).join("tls.key"), &key.serialize_pem())?;
    Ok(ca.self_signed(&ca_key)?.pem())
}

fn write(path: &Path, content: &str) -> std::io::Result<()> {
    fs::create_dir_all(path.parent().unwrap())?;
    fs::write(path, content)
}

/// The running registries, removed on drop.
pub(crate) struct Registries;

impl Registries {
    /// Starts both and pushes `nginx:1`.
    pub(crate) fn start() -> anyhow::Result<Self> {
        let registries = Self;
        run_registry(PUBLIC_HOST, &["--publish=127.0.0.1:5000:443"])?;
        let storage = format!("--volumes-from={PUBLIC_HOST}");
        run_registry(PRIVATE_HOST, &[&storage, "--env=REGISTRY_AUTH={htpasswd: {realm: test, path: /etc/htpasswd}}"])?;
        docker(&["tag", NGINX, "127.0.0.1:5000/nginx:1"])?;
        poll::until("the push", poll::TIMEOUT, || docker(&["push", "127.0.0.1:5000/nginx:1"]))?;
        Ok(registries)
    }
}

fn run_registry(host: &str, flags: &[&str]) -> anyhow::Result<String> {
    let tls = format!("--volume={}:/tls:ro", config_dir()?.join(host).display());
    let common = ["run", "--detach", "--network=trireme_default", "--name", host, &tls];
    docker(&[&common, flags, &["trireme.test/registry:1"]].concat())
}

impl Drop for Registries {
    fn drop(&mut self) {
        let _not_started = docker(&["rm", "--force", "--volumes", PRIVATE_HOST, PUBLIC_HOST]);
    }
}
