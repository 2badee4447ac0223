//! What a machine needs to join the control plane, above all the CAs' keys.
//!
//! It travels in a Secret that only one token may read, encrypted with a key that is printed as part of that token and
//! never sent to the cluster.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::Context as _;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use trireme_cluster::{SHARED_PORTS, Spec};
use trireme_machine::state::{StateDir, generation::History, keys};

use crate::{cipher, converge::SharedDatabase, specification};

/// The key in the Secret.
pub const SECRET_KEY: &str = "enrollment";

/// The keys and settings of a control plane.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Enrollment {
    pub(super) pki: BTreeMap<String, String>,
    pub(super) spec: Spec,
    /// The last of the cluster's changes that the specification has.
    #[serde(default)]
    pub(super) spec_revision: u64,
    pub(super) ports: BTreeMap<String, u16>,
    /// The first host's bridge network, which has the default load balancer pool.
    pub(super) network: [u8; 3],
    pub(super) database: Option<SharedDatabase>,
    /// The machine that created the token.
    pub(super) sponsor: Ipv4Addr,
    /// With it, any machine can stop those of an earlier generation.
    #[serde(default)]
    pub(super) history: History,
}

impl Enrollment {
    /// Collects it on a machine of the control plane.
    pub fn read(state: &StateDir) -> anyhow::Result<Self> {
        let cluster = state.cluster()?.context("the state directory holds no cluster")?;
        let mut ports = state.ports()?;
        ports.retain(|name, _| SHARED_PORTS.contains(&name.as_str()));
        Ok(Self {
            pki: keys::read(&state.pki_dir())?,
            spec: state.spec()?.context("cluster.json is missing")?,
            spec_revision: specification::revision(state)?,
            ports,
            network: cluster.network,
            history: state.history()?,
            database: SharedDatabase::read(state)?,
            sponsor: cluster.member.context("the control plane has one host")?.address,
        })
    }

    /// Encrypts it with the last part of a token.
    pub fn encrypt(&self, key: &str) -> anyhow::Result<Vec<u8>> {
        cipher::encrypt(key.as_bytes(), serde_json::to_vec(self)?)
    }

    /// Reverts [`Self::encrypt`].
    pub fn decrypt(data: Vec<u8>, key: &str) -> anyhow::Result<Self> {
        let text = cipher::decrypt(key.as_bytes(), data);
        let text = text.context("the token's last part is wrong; copy the whole command again")?;
        // The parser's error could quote a key.
        let enrollment: Self =
            serde_json::from_slice(&text).ok().context("the cluster runs a newer release than this machine")?;
        keys::validate(&enrollment.pki).map(|()| enrollment)
    }
}

/// The name of a token's Secret, Role and RoleBinding in `kube-system`.
pub fn object_name(token_id: &str) -> String {
    format!("trireme-control-plane-{token_id}")
}

/// Those objects. They belong to the token's own Secret, and are deleted with it.
pub fn objects(token_id: &str, token_secret: &Value, encrypted: &[u8]) -> [Value; 3] {
    let (name, owner) = (object_name(token_id), &token_secret["metadata"]);
    let owner = json!({"apiVersion": "v1", "kind": "Secret", "name": owner["name"], "uid": owner["uid"]});
    let metadata = json!({"namespace": "kube-system", "name": name, "ownerReferences": [owner]});
    let (group, version) = ("rbac.authorization.k8s.io", "rbac.authorization.k8s.io/v1");
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": [name]});
    [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {SECRET_KEY: STANDARD.encode(encrypted)}}),
        json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": [rule]}),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
            "roleRef": {"apiGroup": group, "kind": "Role", "name": name},
            "subjects": [{"apiGroup": group, "kind": "User", "name": format!("system:bootstrap:{token_id}")}],
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_decrypts_it() {
        let directory = tempfile::tempdir().unwrap();
        trireme_pki::Pki::open(directory.path()).unwrap();
        let (pki, ports) = (keys::read(directory.path()).unwrap(), BTreeMap::new());
        let sponsor = Ipv4Addr::LOCALHOST;
        let enrollment = Enrollment {
            spec_revision: 0,
            pki,
            spec: Spec::default(),
            ports,
            network: [0; 3],
            database: None,
            sponsor,
            history: History::default(),
        };
        let encrypted = enrollment.encrypt("key").unwrap();
        assert!(!String::from_utf8_lossy(&encrypted).contains("PRIVATE KEY"));
        assert!(Enrollment::decrypt(encrypted.clone(), "kez").is_err());
        assert!(Enrollment::decrypt(encrypted, "key").unwrap().pki == enrollment.pki);
    }
}
