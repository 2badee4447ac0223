//! The Gateway API's CRDs, from a pinned upstream release.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use trireme_inspect::manifests;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// The release that the pinned Traefik is built with.
const URL: &str = "https://raw.githubusercontent.com/kubernetes-sigs/gateway-api/v1.5.1/config/crd/standard";
/// The files at [`URL`], in the format of `sha256sum`.
const CHECKSUMS: &str = include_str!("gateway-api.sha256");
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The file of one CRD.
pub(super) struct Crd<'a> {
    checksum: &'a str,
    file: &'a str,
}

/// Where the files are.
#[derive(Clone)]
pub(super) enum Source {
    Url(String),
    Directory(PathBuf),
}

pub(super) fn crds() -> impl Iterator<Item = Crd<'static>> {
    let lines = CHECKSUMS.lines().filter_map(|line| line.split_once("  "));
    lines.map(|(checksum, file)| Crd { checksum, file })
}

// === impl Crd ===

impl Crd<'_> {
    /// `PLURAL.GROUP`, from the file name `GROUP_PLURAL.yaml`.
    pub(super) fn name(&self) -> String {
        let (group, plural) = self.file.trim_end_matches(".yaml").split_once('_').unwrap_or_default();
        format!("{plural}.{group}")
    }
}

// === impl Source ===

impl Source {
    pub(super) fn new(directory: Option<PathBuf>) -> Self {
        directory.map_or_else(|| Self::Url(URL.to_owned()), Self::Directory)
    }

    /// Reads and verifies a file. Blocks.
    pub(super) fn read(&self, crd: &Crd<'_>) -> anyhow::Result<Vec<Value>> {
        let (location, bytes) = match self {
            Self::Directory(directory) => {
                let path = directory.join(crd.file);
                (path.display().to_string(), manifests::load(&path)?)
            }
            Self::Url(base) => {
                let url = format!("{base}/{}", crd.file);
                let failed = || format!("failed to download {url} (--gateway-api-crds specifies a local copy)");
                let bytes = download(&url).with_context(failed)?;
                (url, bytes)
            }
        };
        let is_intact = hex::encode(Sha256::digest(&bytes)) == crd.checksum;
        ensure!(is_intact, "{location} does not have the checksum of {URL}/{}", crd.file);
        manifests::parse(&location, &bytes)
    }
}

/// Uses the host's CAs and proxy variables.
fn download(url: &str) -> Result<Vec<u8>, ureq::Error> {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots = RootCerts::from(roots.iter().map(|der| Certificate::from_der(der).to_owned()));
    let provider = Arc::new(trireme_service::tls::ring_provider());
    let tls = TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(provider).build();
    let config = ureq::Agent::config_builder().tls_config(tls).timeout_global(Some(DOWNLOAD_TIMEOUT)).build();
    config.new_agent().get(url).call()?.body_mut().read_to_vec()
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
    };

    use super::*;

    /// Downloads a file whose pinned content is `kind: A` from a server that responds once.
    fn read_response(status: &'static str, body: &'static str) -> Result<Vec<Value>, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let source = Source::Url(format!("http://{}", listener.local_addr().unwrap()));
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().map(Result::unwrap).find(String::is_empty);
            write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        });
        let checksum = hex::encode(Sha256::digest("kind: A"));
        source.read(&Crd { checksum: &checksum, file: "a.yaml" }).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_download_is_verified() {
        assert_eq!(read_response("200 OK", "kind: A").unwrap()[0]["kind"], "A");
        assert!(read_response("200 OK", "kind: B").unwrap_err().contains("does not have the checksum"));
        let error = read_response("404 Not Found", "").unwrap_err();
        assert!(error.contains("404") && error.contains("--gateway-api-crds"), "{error}");
    }

    #[test]
    fn compose_installs_the_same_release() {
        assert!(include_str!("install.sh").contains(&format!("url={URL}\n")));
    }
}
