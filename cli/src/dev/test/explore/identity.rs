//! The operator's user. An operator that this command starts gets a ServiceAccount, whose writes have inferred causes.

use std::io::Write as _;

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use trireme_inspect::access::Api;
use trireme_machinery::{meta, tree};

use crate::dev::objects;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const TOKEN_SECONDS: u64 = 7 * 24 * 3600;

pub(super) struct Identity {
    pub(super) user: String,
    /// `None` for an operator that is running already, and has its own user.
    pub(super) account: Option<Account>,
}

/// A ServiceAccount that this command has created.
pub(super) struct Account {
    /// Also the name of its ClusterRoleBinding.
    name: String,
    /// It has the account's token.
    pub(super) kubeconfig: NamedTempFile,
}

impl Identity {
    /// Uses the `existing` user, or else creates a ServiceAccount that may do everything.
    pub(super) async fn new(api: &Api, existing: Option<&str>) -> anyhow::Result<Self> {
        if let Some(user) = existing {
            return Ok(Self { user: user.to_owned(), account: None });
        }

        let created = post(api, ACCOUNTS, json!({"metadata": {"generateName": "explored-operator-"}})).await?;
        let name = meta::name(&created).to_owned();

        let binding = json!({
            "metadata": {"name": name},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": name}],
        });
        post(api, BINDINGS, binding).await?;

        let token_request = json!({"spec": {"expirationSeconds": TOKEN_SECONDS}});
        let issued = post(api, &format!("{ACCOUNTS}/{name}/token"), token_request).await?;
        let token = tree::text(&issued, &["status", "token"]);
        let mut kubeconfig = NamedTempFile::new()?;
        kubeconfig.write_all(api.kubeconfig_with_token(token).to_string().as_bytes())?;

        Ok(Self { user: format!("system:serviceaccount:default:{name}"), account: Some(Account { name, kubeconfig }) })
    }

    pub(super) async fn remove(self, api: &Api) -> anyhow::Result<()> {
        let Some(Account { name, .. }) = self.account else { return Ok(()) };
        objects::delete(api, &format!("{BINDINGS}/{name}")).await?;
        objects::delete(api, &format!("{ACCOUNTS}/{name}")).await
    }
}

async fn post(api: &Api, path: &str, object: Value) -> anyhow::Result<Value> {
    objects::post(api, path, &object).await.map_err(objects::error)
}
