//! The operator's user. An operator that this command starts gets a ServiceAccount, whose writes have inferred causes.

use std::io::Write as _;

use serde_json::json;
use tempfile::NamedTempFile;
use trireme_inspect::access::Api;
use trireme_machinery::{meta, tree};

use crate::dev::objects;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const TOKEN_SECONDS: u64 = 7 * 24 * 3600;

pub(super) struct Identity {
    pub(super) user: String,
    /// The name of the ServiceAccount and of its binding, and the kubeconfig with its token.
    pub(super) own: Option<(String, NamedTempFile)>,
}

impl Identity {
    pub(super) async fn new(api: &Api, existing: Option<&str>) -> anyhow::Result<Self> {
        if let Some(user) = existing {
            return Ok(Self { user: user.to_owned(), own: None });
        }
        let post = async |path: &str, object| objects::post(api, path, &object).await.map_err(objects::error);
        let account = post(ACCOUNTS, json!({"metadata": {"generateName": "explored-operator-"}})).await?;
        let name = meta::name(&account);
        let binding = json!({
            "metadata": {"name": name},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": name}],
        });
        post(BINDINGS, binding).await?;
        let issued =
            post(&format!("{ACCOUNTS}/{name}/token"), json!({"spec": {"expirationSeconds": TOKEN_SECONDS}})).await?;
        let mut kubeconfig = NamedTempFile::new()?;
        kubeconfig
            .write_all(api.kubeconfig_with_token(tree::text(&issued, &["status", "token"])).to_string().as_bytes())?;
        Ok(Self { user: format!("system:serviceaccount:default:{name}"), own: Some((name.to_owned(), kubeconfig)) })
    }

    pub(super) async fn remove(self, api: &Api) -> anyhow::Result<()> {
        let Some((name, _)) = self.own else { return Ok(()) };
        objects::delete(api, &format!("{BINDINGS}/{name}")).await?;
        objects::delete(api, &format!("{ACCOUNTS}/{name}")).await
    }
}
