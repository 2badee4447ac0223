//! Obtains the credentials of a kubeconfig user, once per command.

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::config::AuthInfo;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::exec_plugin;
use super::kubeconfig::Section;

/// Secrets to authenticate with. Deliberately not `Debug`.
#[derive(Default)]
pub(super) struct Credentials {
    pub(super) token: Option<String>,
    /// User name and password.
    pub(super) basic: Option<(String, String)>,
    /// The client certificate and its key, as PEM.
    pub(super) certificate: Option<Vec<u8>>,
    pub(super) key: Option<Vec<u8>>,
}

impl Credentials {
    /// Static credentials take precedence over an exec plugin.
    pub(super) fn load(user: &Section, cluster: &Section) -> anyhow::Result<Self> {
        let basic = user.text("username")?.zip(Some(user.text("password")?.unwrap_or_default()));
        let (token, certificate) = (load_token(user)?, user.file_or_data("client-certificate")?);
        ensure!(token.is_none() || basic.is_none(), "the user has both a token and a username");
        let key = if certificate.is_some() { user.file_or_data("client-key")? } else { None };
        match user.section("exec")? {
            Some(plugin) if token.is_none() && basic.is_none() && certificate.is_none() => {
                exec_plugin::run(&plugin, cluster).context("exec credential plugin")
            }
            _ => Ok(Self { token, basic, certificate, key }),
        }
    }

    /// Validates first: kube panics on a malformed token and quotes malformed PEM.
    pub(super) fn into_auth_info(self) -> anyhow::Result<AuthInfo> {
        let is_valid = self.token.as_deref().is_none_or(|token| http::HeaderValue::from_str(token).is_ok());
        ensure!(is_valid, "the token contains a line break or another control character");
        let (username, password) = self.basic.unzip();
        let (token, password) = (self.token.map(Into::into), password.map(Into::into));
        let mut auth = AuthInfo { username, password, token, ..AuthInfo::default() };
        if let Some(certificate) = self.certificate {
            let key = self.key.context("the client certificate has no key")?;
            let is_valid = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).all(|section| section.is_ok());
            ensure!(is_valid(&certificate), "the client certificate is not valid PEM");
            ensure!(is_valid(&key) && PrivateKeyDer::from_pem_slice(&key).is_ok(), "the client key is not valid PEM");
            auth.client_certificate_data = Some(STANDARD.encode(certificate));
            auth.client_key_data = Some(STANDARD.encode(key).into());
        }
        Ok(auth)
    }
}

/// A readable `tokenFile` wins over `load_token`, and both win over an auth provider.
fn load_token(user: &Section) -> anyhow::Result<Option<String>> {
    let from_file = user.read_file("tokenFile").and_then(|file| {
        let token = file.map(|bytes| crate::manifests::decode(&bytes).trim().to_owned());
        ensure!(token.as_deref() != Some(""), "the file named by tokenFile is empty");
        Ok(token)
    });
    match (from_file, user.text("token")?) {
        (Ok(Some(token)), _) | (_, Some(token)) => Ok(Some(token)),
        (Err(error), None) => Err(error),
        (Ok(None), None) => user.section("auth-provider")?.as_ref().map(provider_token).transpose(),
    }
}

fn provider_token(provider: &Section) -> anyhow::Result<String> {
    let name = provider.text("name")?.unwrap_or_default();
    ensure!(name == "oidc", "auth-provider {name:?} is not supported; use an exec credential plugin");
    let token = provider.section("config")?.unwrap_or_default().text("id-token")?;
    token.context("the oidc auth-provider has no id-token; run a kubectl command to refresh it")
}
