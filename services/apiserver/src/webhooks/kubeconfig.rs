//! Parses the kubeconfigs that locate webhooks and hold credentials for them.

use std::path::{Path, PathBuf};

pub(super) use trireme_service::kubeconfig::{Cluster, Context, File, User, load_data_or_file};

/// Loads a file and passes it to `build` with the base directory of its paths. Errors include the file's path.
pub(super) fn load<T>(path: &Path, build: impl FnOnce(File, PathBuf) -> Result<T, String>) -> Result<T, String> {
    let base = path.parent().unwrap_or(Path::new("")).to_owned();
    let text = std::fs::read(path).map_err(|error| error.to_string());
    let result = text.and_then(|text| build(parse(&text)?, base));
    result.map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Parses a kubeconfig, rejecting unsupported features.
fn parse(text: &[u8]) -> Result<File, String> {
    let file = File::parse(text)?;
    for entry in &file.users {
        let (name, user) = (&entry.name, &entry.user);
        let unsupported = [("exec", &user.exec), ("auth-provider", &user.auth_provider), ("as", &user.impersonated)];
        if let Some((field, _)) = unsupported.into_iter().find(|(_, value)| value.is_some()) {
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
        let result = parse(b"users: [{name: a, user: {exec: {command: x}}}]");
        assert_eq!(result.err().unwrap(), "user \"a\": \"exec\" is not supported for webhooks");
    }
}
