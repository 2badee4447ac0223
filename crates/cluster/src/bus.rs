//! The configuration of the bus's NATS server.
//!
//! A publisher can inject objects into the API servers' caches, and a subscriber reads all of them. So clients need a
//! certificate of the store's CA: store members may only publish, and API servers may only subscribe.

use std::path::Path;

use serde_json::Value;
use trireme_pki::{CaName, Identity, Pair};

use crate::{Member, pki};

/// The configuration of a server that listens on `listen` and serves these store members. Its certificate is
/// [`Identity::bus`], in the directory `pki`.
#[must_use]
pub fn configuration(pki: &Path, listen: &str, members: &[String]) -> String {
    let user = |name: &str, publish: &str, subscribe: &str| {
        format!("    {{ user: \"CN={name}\", permissions: {{ publish: {publish}, subscribe: {subscribe} }} }}\n")
    };
    // A subscriber confirms its subscription with a message to itself.
    let mut users =
        user(&Identity::apiserver_store_client().common_name, "[\"_INBOX.>\"]", "[\"watch.>\", \"_INBOX.>\"]");
    for member in members {
        users += &user(member, "[\"watch.>\"]", "{ deny: \">\" }");
    }
    let files = tls_files(pki, &Identity::bus(&[]));
    format!(
        "listen: \"{listen}\"\n\
         tls {{\n{files}  verify_and_map: true\n  timeout: 5\n}}\n\
         authorization {{\n  users = [\n{users}  ]\n}}\n"
    )
}

/// The addition that connects a server to those of the other machines. Each has the CAs' keys, so any certificate of the
/// store's CA may open a route.
pub(crate) fn routes(pki: &Path, identity: &Identity, member: &Member, port: u16) -> String {
    let routes = Value::from_iter(member.peers.iter().map(|peer| format!("nats-route://{peer}:{port}")));
    format!(
        "cluster {{\nname: trireme\nlisten: \"{}:{port}\"\nno_advertise: true\nroutes: {routes}\n\
         tls {{\n{}  verify: true\n  timeout: 5\n}}\n}}\n",
        member.address,
        tls_files(pki, identity)
    )
}

fn tls_files(pki: &Path, identity: &Identity) -> String {
    let Pair { cert, key } = pki::pair(pki, identity);
    let [cert, key, ca] = [cert, key, pki::ca_file(pki, CaName::Store)].map(|path| Value::from(path.to_string_lossy()));
    format!("  cert_file: {cert}\n  key_file: {key}\n  ca_file: {ca}\n")
}
