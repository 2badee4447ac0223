//! Installs the packages of an npm lock file, without their scripts and without the development tools.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde_json::Value;
use sha2::{Digest as _, Sha512};
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::settings::Settings;

const MAX_PACKAGE_BYTES: u64 = 64 << 20;

/// Fills `out/node_modules`, and returns esbuild's binary.
pub(crate) fn install(lock_file: &Path, out: &Path, settings: &Settings) -> anyhow::Result<PathBuf> {
    let lock: Value = serde_json::from_slice(&fs::read(lock_file)?)?;
    let os = if cfg!(target_os = "macos") { "darwin" } else { env::consts::OS };
    let cpu = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let esbuild = format!("node_modules/@esbuild/{os}-{cpu}");
    let agent = agent(settings);
    for (path, package) in lock["packages"].as_object().context("the lock file has no packages")? {
        let is_needed = *path == esbuild || package["dev"].is_null() && package["optional"].is_null();
        if let Some((_, name)) = path.rsplit_once("node_modules/").filter(|_| is_needed) {
            install_package(&agent, settings, name, package, &out.join(path))
                .with_context(|| format!("npm package {name}"))?;
        }
    }
    Ok(out.join(esbuild).join("bin/esbuild"))
}

fn install_package(
    agent: &Agent,
    settings: &Settings,
    name: &str,
    package: &Value,
    directory: &Path,
) -> anyhow::Result<()> {
    let (version, integrity) = package["version"].as_str().zip(package["integrity"].as_str()).context("not locked")?;
    let marker = directory.join(".integrity");
    if fs::read_to_string(&marker).is_ok_and(|installed| installed == integrity) {
        return Ok(());
    }
    ensure!(!settings.is_offline, "an offline build cannot download it");
    let url = format!("{}/{name}/-/{}-{version}.tgz", settings.registry, name.rsplit('/').next().unwrap_or(name));
    let archive = download(agent, &url, &settings.pauses)?;
    ensure!(format!("sha512-{}", STANDARD.encode(Sha512::digest(&archive))) == integrity, "its checksum differs");

    // The archive has one directory, of any name.
    let unpacked = directory.with_extension("unpacked");
    for stale in [directory, &unpacked] {
        let _absent = fs::remove_dir_all(stale);
    }
    tar::Archive::new(GzDecoder::new(archive.as_slice())).unpack(&unpacked)?;
    fs::rename(fs::read_dir(&unpacked)?.next().context("its archive is empty")??.path(), directory)?;
    fs::remove_dir_all(unpacked)?;
    Ok(fs::write(marker, integrity)?)
}

/// Tries again after each of the pauses, unless the error is permanent.
fn download(agent: &Agent, url: &str, pauses: &[Duration]) -> anyhow::Result<Vec<u8>> {
    let attempt = || agent.get(url).call()?.body_mut().with_config().limit(MAX_PACKAGE_BYTES).read_to_vec();
    let mut pauses = pauses.iter();
    loop {
        match (attempt(), pauses.next()) {
            (Ok(archive), _) => return Ok(archive),
            // That error's own text would contain the URL, and so any password.
            (Err(ureq::Error::BadUri(_) | ureq::Error::Http(_)), _) => bail!("the registry's URL is invalid"),
            (Err(ureq::Error::StatusCode(status @ (400..=407 | 409..=428))), _) => bail!("HTTP status {status}"),
            (Err(error), None) => return Err(error.into()),
            (Err(_), Some(pause)) => thread::sleep(*pause),
        }
    }
}

/// Uses the system's CAs.
fn agent(settings: &Settings) -> Agent {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots = roots.iter().map(|der| Certificate::from_der(der).to_owned());
    #[expect(deprecated, reason = "the other provider, aws-lc, is banned in deny.toml")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = TlsConfig::builder().root_certs(RootCerts::from(roots)).unversioned_rustls_crypto_provider(provider);
    let config = Agent::config_builder().tls_config(tls.build()).timeout_connect(Some(Duration::from_secs(10)));
    config.proxy(settings.proxy.clone()).timeout_global(Some(Duration::from_secs(120))).build().into()
}
