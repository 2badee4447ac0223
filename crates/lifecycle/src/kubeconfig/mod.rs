//! Changes a cluster's entries in a kubeconfig that also has the user's entries and edits. No I/O.

mod text;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use trireme_machinery::tree::{self, items};

pub use self::text::rewrite;

/// The name of the cluster and of the context in a state directory's kubeconfig.
pub(crate) const OWN_NAME: &str = "trireme";
/// The administrator's entry up to release 0.1.4. Many other tools use this name too.
pub const LEGACY_USER: &str = "admin";
const USER_PREFIX: &str = "trireme-admin-";

/// A name for the administrator's entry that no other cluster has.
pub(crate) fn new_user_name(ca: &str) -> String {
    format!("{USER_PREFIX}{}", hex::encode(&Sha256::digest(ca)[..3]))
}

/// The name of the administrator's entry in a state directory's kubeconfig.
pub fn admin_user(document: &Value) -> Option<&str> {
    let contexts = items(&document["contexts"]).filter(|entry| entry["context"]["cluster"] == OWN_NAME);
    let used = contexts.filter_map(|entry| entry["context"]["user"].as_str());
    let stored = Vec::from_iter(items(&document["users"]).filter_map(|entry| entry["name"].as_str()));

    let generated = used.chain(stored.iter().copied()).find(|name| name.starts_with(USER_PREFIX));
    generated.or_else(|| stored.into_iter().find(|name| *name == LEGACY_USER))
}

/// Updates the body of a cluster, a user or a context with the fields in `own`, except where the user has chosen otherwise.
pub fn update_entry(existing: &mut Value, own: &Value) {
    if !existing.is_object() {
        *existing = json!({});
    }

    for (field, value) in own.as_object().into_iter().flatten() {
        let is_edited = match field.as_str() {
            // Another name of this host. With another port it may be the cluster that this one was copied from.
            "server" => port(&existing[field]).is_some() && port(&existing[field]) == port(value),
            // kubectl rejects a CA beside either of these.
            "certificate-authority-data" => {
                existing["insecure-skip-tls-verify"] == true || existing["certificate-authority"].is_string()
            }
            "user" => existing[field].as_str().is_some_and(|name| !name.is_empty()),
            _ => false,
        };
        if !is_edited {
            existing[field] = value.clone();
        }
    }
}

fn port(server: &Value) -> Option<u16> {
    server.as_str()?.parse::<http::Uri>().ok()?.port_u16()
}

/// Updates a state directory's kubeconfig from `own`, which has only the cluster's three entries.
pub(crate) fn update(document: &mut Value, own: &Value) {
    let (cluster, user) = (&own["clusters"][0]["cluster"], &own["users"][0]);
    let generated = admin_user(document).filter(|name| *name != LEGACY_USER).map(str::to_owned);
    let name = generated.unwrap_or_else(|| {
        let name = tree::text(user, &["name"]);
        rename_legacy_user(document, name, &user["user"]["token"]);
        name.to_owned()
    });

    tree::set_default(document, &["apiVersion"], "v1");
    tree::set_default(document, &["kind"], "Config");
    update_entry(entry(document, "cluster", OWN_NAME), cluster);
    update_entry(entry(document, "user", &name), &user["user"]);

    // The user that the context was given may have been removed since.
    let chosen = entry(document, "context", OWN_NAME)["user"].clone();
    let exists = items(&document["users"]).any(|entry| entry["name"] == chosen);
    let context = entry(document, "context", OWN_NAME);
    update_entry(context, &json!({"cluster": OWN_NAME}));
    if !exists {
        context["user"] = json!(name);
    }

    let current = items(&document["contexts"]).find(|entry| entry["name"] == document["current-context"]);
    if current.is_none_or(|entry| entry["context"]["cluster"] != OWN_NAME) {
        document["current-context"] = json!(OWN_NAME);
    }
}

/// Moves the cluster's contexts to the user `name`. An entry with another token is not the administrator's, and stays.
fn rename_legacy_user(document: &mut Value, name: &str, token: &Value) {
    let mut was_renamed = false;
    for user in list(document, "users").filter(|user| user["name"] == LEGACY_USER && user["user"]["token"] == *token) {
        user["name"] = json!(name);
        was_renamed = true;
    }

    for entry in list(document, "contexts").filter(|entry| entry["context"]["user"] == LEGACY_USER) {
        if was_renamed || entry["context"]["cluster"] == OWN_NAME {
            entry["context"]["user"] = json!(name);
        }
    }
}

fn list<'a>(document: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    document.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

/// The body of an entry, which is added if it is missing.
fn entry<'a>(document: &'a mut Value, kind: &str, name: &str) -> &'a mut Value {
    let list = &mut document[format!("{kind}s")];
    let index = items(list).position(|entry| entry["name"] == name);
    let index = index.unwrap_or_else(|| {
        tree::push(list, json!({"name": name, kind: {}}));
        items(list).count() - 1
    });
    &mut list[index][kind]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(user: &str, port: u16, token: &str) -> Value {
        let cluster = json!({"server": format!("https://127.0.0.1:{port}"), "certificate-authority-data": token});
        json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "trireme", "cluster": cluster}],
            "users": [{"name": user, "user": {"token": token}}],
            "contexts": [{"name": "trireme", "context": {"cluster": "trireme", "user": user}}],
            "current-context": "trireme",
        })
    }

    #[test]
    fn a_released_administrator_is_renamed_and_a_namesake_stays() {
        let current = own("trireme-admin-1", 6443, "token");
        let mut released = own("admin", 6443, "token");
        update(&mut released, &current);
        assert_eq!(released, current);

        let mut namesake = own("admin", 6443, "theirs");
        tree::push(&mut namesake["contexts"], json!({"name": "work", "context": {"cluster": "work", "user": "admin"}}));
        update(&mut namesake, &current);
        assert_eq!(namesake["users"], json!([{"name": "admin", "user": {"token": "theirs"}}, current["users"][0]]));
        assert_eq!(namesake["contexts"][0], current["contexts"][0]);
        assert_eq!(namesake["contexts"][1]["context"]["user"], "admin");
    }

    #[test]
    fn the_users_edits_survive_a_rotation() {
        let edited = |token: &str| {
            let mut document = own("trireme-admin-1", 6443, token);
            document["clusters"][0]["cluster"] =
                json!({"server": "https://laptop:6443", "insecure-skip-tls-verify": true});
            document["contexts"][0]["context"] = json!({"cluster": "trireme", "user": "ann", "namespace": "shop"});
            document["preferences"] = json!({"colors": true});
            document["current-context"] = json!("mine");
            tree::push(&mut document["users"], json!({"name": "ann"}));
            tree::push(&mut document["contexts"], json!({"name": "mine", "context": {"cluster": "trireme"}}));
            document
        };

        let mut document = edited("old");
        update(&mut document, &own("trireme-admin-2", 6443, "new"));
        assert_eq!(document, edited("new"));

        // A copy has another port, and must not reach its original.
        update(&mut document, &own("trireme-admin-2", 7443, "new"));
        assert_eq!(document["clusters"][0]["cluster"]["server"], "https://127.0.0.1:7443");
    }
}
