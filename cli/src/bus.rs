//! Generates the configuration of the bus's NATS server. No I/O.
//!
//! A publisher can inject objects into the API servers' caches, and a subscriber reads all of them. So clients need a
//! certificate of the store's CA: store members may only publish, and API servers may only subscribe.

use trireme_pki::{CaName, Identity, Pair, Pki};

/// The configuration of a server that listens on `listen` and serves these store members.
///
/// # Errors
/// The server's certificate cannot be issued.
pub(crate) fn configuration(
    pki: &Pki,
    listen: &str,
    members: &[String],
    addresses: &[String],
) -> anyhow::Result<String> {
    let Pair { cert, key } = pki.issue(&Identity::bus(addresses))?;
    let ca_file = pki.ca_file(CaName::Store);
    let user = |name: &str, publish: &str, subscribe: &str| {
        format!("    {{ user: \"CN={name}\", permissions: {{ publish: {publish}, subscribe: {subscribe} }} }}\n")
    };
    // A subscriber confirms its subscription with a message to itself.
    let mut users =
        user(&Identity::apiserver_store_client().common_name, "[\"_INBOX.>\"]", "[\"watch.>\", \"_INBOX.>\"]");
    for member in members {
        users += &user(member, "[\"watch.>\"]", "{ deny: \">\" }");
    }
    Ok(format!(
        "listen: \"{listen}\"\n\
         tls {{\n  \
           cert_file: {cert}\n  key_file: {key}\n  ca_file: {ca_file}\n  \
           verify_and_map: true\n  timeout: 5\n\
         }}\n\
         authorization {{\n  users = [\n{users}  ]\n}}\n",
        cert = serde_json::to_string(&cert)?,
        key = serde_json::to_string(&key)?,
        ca_file = serde_json::to_string(&ca_file)?,
    ))
}
