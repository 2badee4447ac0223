//! Parses the kubeconfigs that locate webhooks and hold credentials for them.

use std::path::{Path, PathBuf};

pub(super) use trireme_service::kubeconfig::{Cluster, Context, File, User, either};

/// Loads a file and passes it to `make` with the base directory of its paths. Errors include the file's path.
pub(super) fn load<T>(path: &Path, make: impl FnOnce(File, PathBuf) -> Result<T, String>) -> Result<T, String> {
    let base = path.parent().unwrap_or(Path::new("")).to_owned();
    let text = std::fs::read(path).map_err(|error| error.to_string());
    let created = text.and_then(|text| make(read(&text)?, base));
    created.map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Parses a kubeconfig, rejecting unsupported features.
fn read(text: &[u8]) -> Result<File, String> {
    let file = File::parse(text)?;
    for named in &file.users {
        let (name, user) = (&named.name, &named.user);
        let wanted = [("exec", &user.exec), ("auth-provider", &user.auth_provider), ("as", &user.impersonated)];
        if let Some((field, _)) = wanted.into_iter().find(|(_, value)| value.is_some()) {
            return Err(format!("user {name:?}: {field:?} is not supported for webhooks"));
        }
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unsupported_fields() {
        let rejected = read(b"users: [{name: a, user: {exec: {command: x}}}]");
        assert_eq!(rejected.err().unwrap(), "user \"a\": \"exec\" is not supported for webhooks");
    }
}
