//! A user's credentials in a form that another process can use.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::config::AuthInfo;
use serde::{Deserialize, Serialize};
use trireme_diagnosis::Outcome;

use super::credentials::Credentials;
use super::{Api, config};

/// Credentials, whom they impersonate, and the default namespace. Deliberately not `Debug`.
#[derive(Default, Serialize, Deserialize)]
pub struct Identity {
    user: AuthInfo,
    namespace: String,
    #[serde(default)]
    cluster_name: String,
}

impl Api {
    /// The credentials of this client, after its files have been read and its plugin has run.
    #[must_use]
    pub fn identity(&self) -> Identity {
        let cluster_name = self.cluster_name().to_owned();
        Identity { user: self.config.auth_info.clone(), namespace: self.namespace.clone(), cluster_name }
    }

    /// The CAs that the kubeconfig names.
    #[must_use]
    pub fn ca_pem(&self) -> Option<Vec<u8>> {
        let pem = |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
        Some(self.config.root_cert.iter().flatten().map(pem).collect::<String>().into_bytes())
            .filter(|pem| !pem.is_empty())
    }

    /// A client for an identity from another process, which may therefore name no file or command.
    ///
    /// # Errors
    /// The CAs or the credentials are malformed.
    pub fn with_identity(server: http::Uri, ca_pem: &[u8], identity: Identity) -> Result<Self, Outcome> {
        let resolve = || -> anyhow::Result<kube::Config> {
            let mut config = kube::Config::new(server);
            config.root_cert = Some(if ca_pem.is_empty() { Vec::new() } else { config::parse_certificates(ca_pem)? });
            config.auth_info = inline_only(identity.user)?;
            config.default_namespace = identity.namespace;
            Ok(config)
        };
        let api = Self::new(resolve().map_err(|error| Outcome::InvalidKubeconfig(format!("{error:#}")))?, None)?;
        Ok(Self { cluster_name: identity.cluster_name, ..api })
    }
}

fn inline_only(user: AuthInfo) -> anyhow::Result<AuthInfo> {
    // Its secrets are readable only in this form.
    let fields = serde_json::to_value(&user)?;
    let text = |key: &str| fields[key].as_str().map(str::to_owned);
    let data = |key: &str| text(key).map(|data| STANDARD.decode(data)).transpose();
    let (certificate, key) = (data("client-certificate-data")?, data("client-key-data")?);
    let credentials =
        Credentials { token: text("token"), basic: text("username").zip(text("password")), certificate, key };
    Ok(AuthInfo {
        impersonate: user.impersonate,
        impersonate_groups: user.impersonate_groups,
        impersonate_uid: user.impersonate_uid,
        impersonate_user_extra: user.impersonate_user_extra,
        ..credentials.into_auth_info()?
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_and_commands_are_dropped() {
        let user =
            json!({"token": "t", "as": "ann", "tokenFile": "/token", "client-key": "/key", "exec": {"command": "id"}});
        let user = inline_only(serde_json::from_value(user).unwrap()).unwrap();
        assert_eq!(json!(user), json!({"token": "t", "as": "ann"}));
    }
}
