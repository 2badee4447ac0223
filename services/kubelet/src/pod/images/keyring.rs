//! Registry credentials from pull Secrets, and from the node's Docker configuration.
//!
//! A credential must reach only its own registry, so host names are matched label by label, as in upstream's keyring.

use base64::Engine as _;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use trireme_proto::runtime::v1 as pb;

/// The key of the default registry's credentials.
const DEFAULT_HOST: &str = "index.docker.io";

/// A registry login, and the Secret that it came from.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credential {
    user: String,
    password: String,
    email: String,
    /// The namespace, name and UID of the Secret. They are empty for a login of the node.
    pub(super) secret: (String, String, String),
}

/// An entry of a Docker configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    username: String,
    password: String,
    email: String,
    auth: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DockerConfig {
    auths: BTreeMap<String, Entry>,
}

/// Credentials by registry and path prefix.
#[derive(Default)]
pub(crate) struct Keyring(BTreeMap<String, Vec<Credential>>);

impl Credential {
    /// The CRI form. It has no server address, which the runtime would compare with the registry's by its own rules.
    pub(crate) fn auth(&self) -> pb::AuthConfig {
        pb::AuthConfig { username: self.user.clone(), password: self.password.clone(), ..Default::default() }
    }

    pub(super) fn is_from_secret(&self) -> bool {
        !self.secret.1.is_empty()
    }

    /// The hash for pull records. As upstream, it covers the JSON of the non-empty fields.
    pub(crate) fn hash(&self) -> String {
        let fields = [("username", &self.user), ("password", &self.password), ("email", &self.email)];
        let present = fields.into_iter().filter(|(_, value)| !value.is_empty());
        let entries: Vec<String> =
            present.map(|(key, value)| format!("\"{key}\":{}", serde_json::Value::from(value.as_str()))).collect();
        let json = format!("{{{}}}", entries.join(","));
        // Go's encoder escapes HTML characters.
        let json = json.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e");
        Sha256::digest(json.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl Keyring {
    /// Adds the credentials of a Secret, or fails if it cannot be parsed.
    pub(crate) fn add(&mut self, secret: &Secret) -> Result<(), String> {
        let data = |key: &str| secret.data.as_ref()?.get(key).map(|bytes| bytes.0.as_slice()).filter(|d| !d.is_empty());
        let entries = match secret.type_.as_deref() {
            Some("kubernetes.io/dockerconfigjson") => data(".dockerconfigjson")
                .map(|bytes| serde_json::from_slice::<DockerConfig>(bytes).map(|config| config.auths)),
            Some("kubernetes.io/dockercfg") => data(".dockercfg").map(serde_json::from_slice),
            _ => None,
        };
        let entries = entries.transpose().map_err(position)?.unwrap_or_default();
        let metadata = &secret.metadata;
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        let source = (text(&metadata.namespace), text(&metadata.name), text(&metadata.uid));
        self.add_entries(entries, &source)
    }

    /// Adds the logins of the node's `config.json`.
    pub(super) fn add_docker_config(&mut self, contents: &[u8]) -> Result<(), String> {
        let mut entries = serde_json::from_slice::<DockerConfig>(contents).map_err(position)?.auths;

        // An entry whose login is in a credential store has none here, and would replace the anonymous pull.
        entries.retain(|_, entry| !entry.auth.is_empty() || !entry.username.is_empty());
        self.add_entries(entries, &Default::default())
    }

    fn add_entries(
        &mut self,
        entries: BTreeMap<String, Entry>,
        source: &(String, String, String),
    ) -> Result<(), String> {
        for (server, entry) in entries {
            let credential = entry.credential(source.clone())?;
            if let Some(key) = registry_key(&server) {
                self.0.entry(key).or_default().push(credential);
            }
        }
        Ok(())
    }

    /// The credentials for a repository (with its registry, see [`repository`]); longer paths first.
    pub(crate) fn lookup(&self, repository: &str) -> Vec<Credential> {
        let matching = self.0.iter().rev().filter(|(key, _)| matches(key, repository));
        let found: Vec<Credential> = matching.flat_map(|(_, credentials)| credentials.clone()).collect();
        if found.is_empty() && repository.starts_with("docker.io/") {
            return self.0.get(DEFAULT_HOST).cloned().unwrap_or_default();
        }
        found
    }
}

impl Entry {
    fn credential(self, secret: (String, String, String)) -> Result<Credential, String> {
        let (mut user, mut password) = (self.username, self.password);
        if !self.auth.is_empty() {
            let invalid = || "auth must be base64-encoded user:password".to_owned();
            let engine = if self.auth.trim().ends_with('=') {
                base64::engine::general_purpose::STANDARD
            } else {
                base64::engine::general_purpose::STANDARD_NO_PAD
            };
            let raw = engine.decode(self.auth.trim()).map_err(|_| invalid())?;
            let text = String::from_utf8(raw).map_err(|_| invalid())?;
            let (name, secret) = text.split_once(':').ok_or_else(invalid)?;
            (user, password) = (name.to_owned(), secret.to_owned());
        }
        Ok(Credential { user, password, email: self.email, secret })
    }
}

/// Describes a parser's error without its message, which may quote a password (CVE-2020-8564).
fn position(error: serde_json::Error) -> String {
    format!("invalid at line {} column {}", error.line(), error.column())
}

/// Normalizes a server name of a Docker configuration to host, port and path.
fn registry_key(server: &str) -> Option<String> {
    let bare = server.strip_prefix("https://").or_else(|| server.strip_prefix("http://")).unwrap_or(server);
    let bare = bare.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = bare.split_at(bare.find('/').unwrap_or(bare.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    if host.is_empty() || host.contains(char::is_whitespace) {
        return None;
    }
    // Docker treats these paths as the host itself.
    let path = match path.strip_prefix("/v1/").or_else(|| path.strip_prefix("/v2/")) {
        Some(rest) => format!("/{rest}"),
        None => path.to_owned(),
    };
    Some(if path == "/" { host.to_owned() } else { format!("{host}{path}") })
}

/// The labels of the host, the port and the path.
fn split(url: &str) -> (Vec<&str>, &str, &str) {
    let (authority, path) = url.split_at(url.find('/').unwrap_or(url.len()));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if host.starts_with('[') && host.ends_with(']') => (&host[1..host.len() - 1], port),
        Some((host, port)) if !host.contains([':', '[', ']']) => (host, port),
        _ => (authority, ""),
    };
    (host.split('.').collect(), port, path)
}

/// Whether a key applies to a repository. A wildcard matches within one label of the host name.
fn matches(key: &str, repository: &str) -> bool {
    let ((patterns, port, path), (repo_labels, repo_port, repo_path)) = (split(key), split(repository));
    port == repo_port
        && patterns.len() == repo_labels.len()
        && repo_path.starts_with(path)
        && patterns.iter().zip(repo_labels).all(|(pattern, label)| glob_matches(pattern, label))
}

/// Go's `filepath.Match` without character classes, which no host name has.
fn glob_matches(pattern: &str, text: &str) -> bool {
    let mut pattern_rest = pattern.chars();
    match pattern_rest.next() {
        None => text.is_empty(),
        Some('*') => {
            let ends = text.char_indices().map(|(at, _)| at).chain([text.len()]);
            ends.into_iter().any(|at| glob_matches(pattern_rest.as_str(), &text[at..]))
        }
        Some(expected) => {
            let mut rest = text.chars();
            rest.next().is_some_and(|c| expected == '?' || expected == c)
                && glob_matches(pattern_rest.as_str(), rest.as_str())
        }
    }
}

/// The repository of an image with its registry: `busybox:1` is `docker.io/library/busybox`.
pub(crate) fn repository(image: &str) -> String {
    let name = without_tag(image);
    let (domain, path) = match name.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" || first.to_lowercase() != first => {
            (first, rest)
        }
        _ => ("docker.io", name),
    };
    match domain {
        "docker.io" | DEFAULT_HOST if !path.contains('/') => format!("docker.io/library/{path}"),
        "docker.io" | DEFAULT_HOST => format!("docker.io/{path}"),
        _ => format!("{domain}/{path}"),
    }
}

/// An image's name without its tag and digest.
pub(crate) fn without_tag(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    match name.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => name,
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("secret", &self.secret).finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn secret(namespace: &str, auths: &serde_json::Value) -> Secret {
        let config = serde_json::json!({"auths": auths}).to_string();
        serde_json::from_value(serde_json::json!({
            "metadata": {"namespace": namespace, "name": "pull", "uid": format!("uid-{namespace}")},
            "type": "kubernetes.io/dockerconfigjson",
            "data": {".dockerconfigjson": base64::engine::general_purpose::STANDARD.encode(config)},
        }))
        .unwrap()
    }

    fn users(auths: &serde_json::Value, image: &str) -> Vec<String> {
        let mut keyring = Keyring::default();
        keyring.add(&secret("n", auths)).unwrap();
        keyring.lookup(&repository(image)).into_iter().map(|credential| credential.user).collect()
    }

    #[test]
    fn a_malformed_secret_is_not_quoted() {
        for entry in [serde_json::json!("me:1234567"), serde_json::json!({"password": 1_234_567})] {
            let error = Keyring::default().add(&secret("n", &serde_json::json!({"r.example": entry}))).unwrap_err();
            assert!(!error.contains("1234567"), "{error}");
        }
    }

    #[test]
    fn the_matching_credential_is_chosen() {
        let auths = serde_json::json!({
            "https://index.docker.io/v1/": {"auth": "aHViOnB3"},
            "r.example:5000": {"username": "u", "password": "p"},
            "r.example:5000/team": {"username": "team", "password": "p"},
            "*.wild.example": {"username": "w", "password": "p"},
        });
        assert_eq!(users(&auths, "busybox"), ["hub"]);
        assert_eq!(users(&auths, "docker.io/a/b:1"), ["hub"]);
        assert_eq!(users(&auths, "r.example:5000/x"), ["u"]);
        assert_eq!(users(&auths, "r.example:5000/team/x@sha256:00"), ["team", "u"], "the longer path first");
        assert_eq!(users(&auths, "a.wild.example/x"), ["w"]);
        for unrelated in [
            "other.example/x",
            "r.example/x",
            "evilwild.example/x",
            "a.b.wild.example/x",
            "wild.example/x",
            "a.wild.example:1/x",
        ] {
            assert!(users(&auths, unrelated).is_empty(), "{unrelated}");
        }
    }

    // Expected: TestUrlsMatch of upstream's credentialprovider/keyring_test.go.
    #[test]
    fn hosts_are_matched_label_by_label() {
        for (glob, url, expected) in [
            ("*.kubernetes.io", "prefix.kubernetes.io", true),
            ("prefix.*.io", "prefix.kubernetes.io", true),
            ("prefix.kubernetes.*", "prefix.kubernetes.io", true),
            ("*-good.kubernetes.io", "prefix-good.kubernetes.io", true),
            ("prefix*.kubernetes.io", "kubernetes.io", false),
            ("*.*.kubernetes.io", "prefix.kubernetes.io", false),
            ("*kubernetes.io", "a.kubernetes.io", false),
            ("*.io", "kubernetes.com", false),
            ("a.b/c", "a.b/c/d", true),
            ("a.b/c", "a.b/d", false),
            ("a.b:80", "a.b:80/x", true),
            ("a.b:80", "a.b:81/x", false),
        ] {
            assert_eq!(matches(glob, url), expected, "{glob} {url}");
        }
    }

    #[test]
    fn the_runtime_gets_only_user_and_password() {
        let mut keyring = Keyring::default();
        keyring.add(&secret("n", &serde_json::json!({"r.example:5000": {"auth": "dTpwOnE="}}))).unwrap();
        let auth = keyring.lookup("r.example:5000/x").remove(0).auth();
        assert_eq!((auth.username.as_str(), auth.password.as_str(), auth.server_address.as_str()), ("u", "p:q", ""));
        assert!(keyring.add(&secret("n", &serde_json::json!({"r.example": {"auth": "%"}}))).is_err());
    }

    #[test]
    fn repositories() {
        for (image, expected) in [
            ("busybox", "docker.io/library/busybox"),
            ("index.docker.io/a/b:1", "docker.io/a/b"),
            ("localhost:5000/a@sha256:0", "localhost:5000/a"),
            ("localhost/a:1@sha256:0", "localhost/a"),
        ] {
            assert_eq!(repository(image), expected);
        }
    }
}
