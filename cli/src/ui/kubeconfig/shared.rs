//! A cluster's own kubeconfig, to which other tools add their entries while `KUBECONFIG` names it.

use std::fs;

use anyhow::Context as _;
use serde_json::{Value, json};
use trireme_lifecycle::kubeconfig::{self, LEGACY_USER};
use trireme_machine::state::StateDir;
use trireme_machinery::tree::{items, text};

use super::{OWN_NAME, file};

/// What the file has besides the cluster's entries.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Remainder {
    /// Nothing, or there is no file.
    Nothing,
    /// These entries, each with its kind. There may be only comments.
    Entries(Vec<String>),
    /// It is a link or is damaged, so it stays as it is.
    Unknown,
}

/// What [`remove_own_entries`] would leave.
pub(crate) fn remainder(state: &StateDir) -> Remainder {
    let path = state.kubeconfig();
    let mut document = match file::read(&path) {
        _ if path.is_symlink() => return Remainder::Unknown,
        Ok(Some(document)) => document,
        Ok(None) => return Remainder::Nothing,
        Err(_) => return Remainder::Unknown,
    };
    prune(&mut document, admin_token(state).as_deref());

    let mut entries = Vec::new();
    for kind in ["context", "cluster", "user"] {
        let list = &document[format!("{kind}s")];
        entries.extend(items(list).map(|entry| format!("{kind} {}", text(entry, &["name"]))));
    }

    // A comment may be an entry that the user has disabled.
    let has_comments = fs::read_to_string(&path).is_ok_and(|text| text.contains('#'));
    if entries.is_empty() && !has_comments { Remainder::Nothing } else { Remainder::Entries(entries) }
}

/// Removes the cluster's entries, and the file if it has nothing else.
pub(crate) fn remove_own_entries(state: &StateDir) -> anyhow::Result<()> {
    let path = state.kubeconfig();
    match remainder(state) {
        Remainder::Nothing if path.exists() => fs::remove_file(&path).with_context(|| path.display().to_string()),
        Remainder::Nothing | Remainder::Unknown => Ok(()),
        Remainder::Entries(_) => file::update(&path, |document| {
            prune(document, admin_token(state).as_deref());
            Ok(())
        }),
    }
}

fn admin_token(state: &StateDir) -> Option<String> {
    let tokens = fs::read_to_string(state.pki_dir().join("tokens.csv")).ok()?;
    tokens.split(',').next().map(str::to_owned)
}

/// Removes the cluster, its administrator, and the contexts that lead to it.
fn prune(document: &mut Value, token: Option<&str>) {
    // Another tool may have stored its own user under the name that earlier releases gave the administrator.
    let own_user = kubeconfig::admin_user(document).filter(|name| *name != LEGACY_USER).map(str::to_owned);
    let is_own = |kind: &str, entry: &Value| match kind {
        "clusters" => entry["name"] == OWN_NAME,
        "contexts" => entry["context"]["cluster"] == OWN_NAME,
        _ => {
            own_user.as_ref().is_some_and(|name| entry["name"] == *name)
                || token.is_some_and(|token| entry["user"]["token"] == token)
        }
    };

    let current = items(&document["contexts"]).find(|entry| entry["name"] == document["current-context"]);
    if current.is_some_and(|entry| is_own("contexts", entry)) {
        document["current-context"] = json!("");
    }
    for kind in ["clusters", "contexts", "users"] {
        if let Some(Value::Array(list)) = document.get_mut(kind) {
            list.retain(|entry| !is_own(kind, entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "clusters: [{name: trireme}]\ncontexts: [{name: renamed, context: {cluster: trireme}}]\n";

    fn delete_with(text: &str) -> (Remainder, Option<String>) {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::existing(directory.path()).unwrap();
        fs::create_dir(state.pki_dir()).unwrap();
        fs::write(state.pki_dir().join("tokens.csv"), "own,admin").unwrap();
        fs::write(state.kubeconfig(), text).unwrap();

        let remainder = remainder(&state);
        remove_own_entries(&state).unwrap();
        (remainder, fs::read_to_string(state.kubeconfig()).ok())
    }

    #[test]
    fn the_file_goes_only_if_it_has_nothing_of_the_users() {
        assert_eq!(
            delete_with(&format!("{OWN}users: [{{name: admin, user: {{token: own}}}}]")),
            (Remainder::Nothing, None)
        );

        let (remainder, left) = delete_with(&format!("{OWN}users: [{{name: admin, user: {{token: only-copy}}}}]"));
        let left = left.unwrap();
        assert_eq!(remainder, Remainder::Entries(vec!["user admin".to_owned()]));
        assert!(left.contains("only-copy") && !left.contains("trireme"), "{left}");

        assert!(delete_with(&format!("{OWN}# token: disabled\n")).1.unwrap().contains("# token: disabled"));
        assert_eq!(delete_with("users: [unclosed"), (Remainder::Unknown, Some("users: [unclosed".to_owned())));
    }
}
