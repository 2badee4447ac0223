//! The client credentials for webhooks: a kubeconfig's users, each named after the webhooks it applies to.
//!
//! A name is `host:port`, or only the host for port 443. A `*` replaces leading labels, and alone it is the default.
//! Credential files are read on every call, so that renewals apply immediately.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::Target;
use super::kubeconfig::{self, File, User, load_data_or_file};

/// The configured users. Calls to a webhook that no user matches are anonymous.
#[derive(Default)]
pub(crate) struct Identities {
    users: HashMap<String, User>,
    /// The current context's user, for webhooks that no name matches.
    current: Option<String>,
    /// The base directory of relative paths.
    base: PathBuf,
}

/// The credentials presented to a webhook.
#[derive(Default, Clone, PartialEq, Eq, Hash)]
pub(super) struct ClientCredentials {
    /// A certificate and its key, as PEM.
    pub(super) certificate: Option<(Vec<u8>, Vec<u8>)>,
    /// The value of the header `Authorization`.
    pub(super) authorization: Option<String>,
}

// === impl Identities ===

impl Identities {
    /// Reads a kubeconfig.
    ///
    /// # Errors
    /// The file is unreadable, is not a kubeconfig, or uses an unsupported feature.
    pub(crate) fn load(path: &Path) -> Result<Self, String> {
        kubeconfig::load(path, |file, base| Ok(Self::from_kubeconfig(file, base)))
    }

    fn from_kubeconfig(file: File, base: PathBuf) -> Self {
        let File { users, contexts, current_context, .. } = file;
        let users = users.into_iter().map(|entry| (entry.name, entry.user)).collect();
        let current = contexts.into_iter().find(|entry| entry.name == current_context);
        Self { users, current: current.map(|entry| entry.context.user), base }
    }

    /// Uses one user for every webhook.
    pub(super) fn single_user(user: User, base: PathBuf) -> Self {
        Self { users: HashMap::from([("*".to_owned(), user)]), current: None, base }
    }

    /// Returns the credentials for a webhook.
    pub(super) fn for_target(&self, target: &Target) -> Result<ClientCredentials, String> {
        match self.user(&target.authority()) {
            Some(user) => credentials(user, &self.base),
            None => Ok(ClientCredentials::default()),
        }
    }

    /// The user for a host and port.
    fn user(&self, authority: &str) -> Option<&User> {
        let lookup = |name: &str| {
            let wildcards = name.match_indices('.').map(|(dot, _)| format!("*{}", &name[dot..]));
            std::iter::once(name.to_owned()).chain(wildcards).find_map(|name| self.users.get(&name))
        };
        let host = authority.strip_suffix(":443");
        lookup(authority)
            .or_else(|| host.and_then(lookup))
            .or_else(|| self.users.get("*"))
            .or_else(|| self.users.get(self.current.as_ref()?))
    }
}

/// Loads a user's credentials.
fn credentials(user: &User, base: &Path) -> Result<ClientCredentials, String> {
    let certificate = load_data_or_file(&user.client_certificate_data, &user.client_certificate, base)?;
    let key = load_data_or_file(&user.client_key_data, &user.client_key, base)?;
    let token = match user.token.as_str() {
        "" => load_data_or_file("", &user.token_file, base)?
            .map(|token| String::from_utf8_lossy(&token).trim().to_owned()),
        token => Some(token.to_owned()),
    };
    let authorization = match token {
        Some(token) => Some(format!("Bearer {token}")),
        None if user.username.is_empty() && user.password.is_empty() => None,
        None => Some(format!("Basic {}", STANDARD.encode(format!("{}:{}", user.username, user.password)))),
    };
    Ok(ClientCredentials { certificate: certificate.zip(key), authorization })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn identities(users: &[&str], current: Option<&str>) -> Identities {
        let users: Vec<Value> = users.iter().map(|name| json!({"name": name, "user": {"token": name}})).collect();
        let contexts = current.map(|user| json!([{"name": "ctx", "context": {"user": user}}]));
        let file = json!({"users": users, "contexts": contexts, "current-context": "ctx"});
        Identities::from_kubeconfig(File::parse(file.to_string().as_bytes()).unwrap(), PathBuf::new())
    }

    /// The cases of upstream's `TestAuthenticationDetection`.
    #[test]
    fn most_specific_name_wins() {
        let wildcard_users = ["*.two.three.com", "*.three.com", "*.com", "*"];
        let cases: [(&[&str], &str, Option<&str>); 10] = [
            (&[], "foo.com", None),
            (&["foo.com", "*.com", "bar.com"], "foo.com", Some("foo.com")),
            (&["*.com", "bar.com"], "foo.com", Some("*.com")),
            (&["*", "bar.com"], "foo.com", Some("*")),
            (&wildcard_users, "one.two.three.com", Some("*.two.three.com")),
            (&["one.two.three.com:443", "*.two.three.com"], "one.two.three.com:443", Some("one.two.three.com:443")),
            (&["*.two.three.com:443", "*.two.three.com"], "one.two.three.com:443", Some("*.two.three.com:443")),
            (&wildcard_users, "one.two.three.com:443", Some("*.two.three.com")),
            (&["*.two.three.com:8443", "one.two.three.com"], "one.two.three.com:8443", Some("*.two.three.com:8443")),
            (&["one.two.three.com", "*.com", "*"], "one.two.three.com:8443", Some("*")),
        ];
        for (users, authority, expected) in cases {
            let identities = identities(users, None);
            let found = identities.user(authority).map(|user| user.token.as_str());
            assert_eq!(found, expected, "{authority} with users {users:?}");
        }
        let current = identities(&["bar.com"], Some("bar.com"));
        assert_eq!(current.user("foo.com").unwrap().token, "bar.com");
    }

    #[test]
    fn paths_are_relative_to_the_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["crt", "key", "token"] {
            std::fs::write(dir.path().join(name), format!("the {name}\n")).unwrap();
        }
        let path = dir.path().join("kubeconfig");
        let user = "{client-certificate: crt, client-key: key, tokenFile: token}";
        std::fs::write(&path, format!("users: [{{name: '*', user: {user}}}]\ncontexts: null\n")).unwrap();
        let target = Target::from_client_config(&json!({"url": "https://hook.example"})).unwrap();
        let credentials = Identities::load(&path).unwrap().for_target(&target).unwrap();
        assert_eq!(credentials.certificate, Some((b"the crt\n".to_vec(), b"the key\n".to_vec())));
        assert_eq!(credentials.authorization.as_deref(), Some("Bearer the token"));
    }
}
