//! Parses kubeconfig files.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;

/// A kubeconfig. Omitted fields are empty.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct File {
    /// The clusters.
    pub clusters: Vec<NamedCluster>,
    /// The users.
    pub users: Vec<NamedUser>,
    /// The contexts.
    pub contexts: Vec<NamedContext>,
    /// The name of the current context.
    pub current_context: String,
}

/// A named cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NamedCluster {
    /// The name.
    pub name: String,
    /// The cluster.
    pub cluster: Cluster,
}

/// A named user.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NamedUser {
    /// The name.
    pub name: String,
    /// The user.
    pub user: User,
}

/// A named context.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NamedContext {
    /// The name.
    pub name: String,
    /// The context.
    pub context: Context,
}

/// A pairing of a cluster and a user.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Context {
    /// The cluster's name.
    pub cluster: String,
    /// The user's name.
    pub user: String,
    /// The default namespace.
    pub namespace: String,
}

/// A server's address and how to verify it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Cluster {
    /// Its URL.
    pub server: String,
    /// The path of the CA bundle.
    pub certificate_authority: String,
    /// The CA bundle, inline.
    pub certificate_authority_data: String,
    /// Whether to skip verification of the server's certificate.
    pub insecure_skip_tls_verify: bool,
    /// The name to verify in the server's certificate, if it differs from the URL's host.
    pub tls_server_name: String,
    /// The URL of a proxy.
    pub proxy_url: String,
}

/// A user's credentials.
#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct User {
    /// The bearer token.
    pub token: String,
    /// The path of the bearer token.
    #[serde(rename = "tokenFile")]
    pub token_file: String,
    /// The name for basic authentication.
    pub username: String,
    /// The password for basic authentication.
    pub password: String,
    /// The path of the client certificate.
    pub client_certificate: String,
    /// The client certificate, inline.
    pub client_certificate_data: String,
    /// The path of the client key.
    pub client_key: String,
    /// The client key, inline.
    pub client_key_data: String,
    /// The exec credential plugin.
    pub exec: Option<Value>,
    /// The legacy auth provider plugin.
    pub auth_provider: Option<Value>,
    /// The user to impersonate.
    #[serde(rename = "as")]
    pub impersonated: Option<Value>,
}

impl std::fmt::Debug for User {
    /// Omits the credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("User")
    }
}

impl File {
    /// Parses a kubeconfig.
    ///
    /// # Errors
    /// The text is not a valid kubeconfig.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(text).map_err(|error| error.to_string())?;
        // The parsers' own messages quote the input, which holds credentials.
        let mut document: Value = serde_saphyr::from_str(text).map_err(|error| match error.location() {
            Some(at) => format!("invalid YAML at line {}, column {}", at.line(), at.column()),
            None => "invalid YAML".to_owned(),
        })?;
        drop_nulls(&mut document);
        serde_json::from_value(document).map_err(|error| match error.to_string().rsplit_once(", expected ") {
            Some((_, expected)) => format!("a field has the wrong type: expected {expected}"),
            None => error.to_string(),
        })
    }
}

/// Removes nulls, which Go treats as omitted.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// Loads inline base64 data or a file. Returns `None` if neither is given.
///
/// # Errors
/// The data is not base64, or the file cannot be read.
pub fn load_data_or_file(data: &str, file: &str, base: &Path) -> Result<Option<Vec<u8>>, String> {
    if !data.is_empty() {
        return STANDARD.decode(data.trim()).map(Some).map_err(|error| error.to_string());
    }
    if file.is_empty() {
        return Ok(None);
    }
    let path = base.join(file);
    std::fs::read(&path).map(Some).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_quote_credentials() {
        for text in ["users:\n- user:\n    token: s3cret\n   name: [", "users: [{name: a, user: s3cret}]", "s3cret"] {
            let error = File::parse(text.as_bytes()).unwrap_err();
            assert!(!error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn null_is_treated_as_omitted() {
        let text =
            b"{clusters: null, users: [{name: a, user: {token: null, exec: null, username: b}}], preferences: {}}";
        let file = File::parse(text).unwrap();
        assert!(file.clusters.is_empty() && file.current_context.is_empty());
        let [NamedUser { name, user }] = &file.users[..] else { panic!("{file:?}") };
        assert_eq!((&**name, &*user.token, &*user.username), ("a", "", "b"));
        assert!(user.exec.is_none());
        assert!(File::parse(b"users: 1").is_err());
    }

    #[test]
    fn inline_data_takes_precedence_over_a_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ca"), "of the file").unwrap();
        let load = |data: &str, file: &str| load_data_or_file(data, file, dir.path());
        assert_eq!(load("Y2E=\n", "ca").unwrap(), Some(b"ca".to_vec()));
        assert_eq!(load("", "ca").unwrap(), Some(b"of the file".to_vec()));
        assert_eq!(load("", "").unwrap(), None);
        assert!(load("", "none").is_err() && load("?", "ca").is_err());
    }
}
