//! Populates Secrets of type `kubernetes.io/service-account-token`, and deletes those whose ServiceAccount no longer
//! exists.
//!
//! A key's name is `ACCOUNT/SECRET`, because a deleted Secret must still be removed from its account's `secrets`.

mod signer;

use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use serde_json::json;
use trireme_client::storage::{annotate, annotation};
use trireme_client::{
    Action, Client, Controller, DeleteParams, Error, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};

use crate::cluster::Cluster;
use crate::common::effects::ignore_not_found;
pub(crate) use signer::Signer;

pub(crate) const NAME: &str = "serviceaccount-token";
pub(crate) const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

struct TokenSecrets {
    client: Client,
    signer: Signer,
    root_ca: Option<String>,
    secrets: Store<Secret>,
    accounts: Store<ServiceAccount>,
}

pub(crate) fn controller(
    cluster: &Cluster,
    signer: Signer,
    root_ca: Option<String>,
) -> (Controller, Arc<dyn Reconciler>) {
    let (secrets, accounts) = (cluster.token_secrets(), cluster.service_accounts());
    let cached = secrets.store();
    let controller =
        cluster.controller(NAME).watch(&secrets, |secret| vec![key_of(secret)]).depends_on(&accounts, move |change| {
            let account = change.object().key();
            let in_namespace = cached.in_namespace(&account.namespace);
            let tokens = in_namespace.iter().filter(|secret| account_name(secret) == account.name);
            tokens.map(|secret| key_of(secret)).collect()
        });
    let client = cluster.client.clone();
    (
        controller,
        Arc::new(TokenSecrets { client, signer, root_ca, secrets: secrets.store(), accounts: accounts.store() }),
    )
}

fn account_name(secret: &Secret) -> &str {
    annotation(&secret.metadata, ACCOUNT_NAME).unwrap_or_default()
}

fn key_of(secret: &Secret) -> ObjectKey {
    let ObjectKey { namespace, name } = secret.key();
    ObjectKey::new(namespace, format!("{}/{name}", account_name(secret)))
}

#[async_trait::async_trait]
impl Reconciler for TokenSecrets {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some((account, name)) = key.name.rsplit_once('/') else { return Ok(Action::Done) };
        let Some(secret) = self.secrets.find(&key.namespace, name) else {
            self.remove_reference(&key.namespace, account, name).await?;
            return Ok(Action::Done);
        };
        let api = self.client.namespaced(&key.namespace);
        match self.account_of(&secret).await? {
            Some(account) => {
                let populated = self.populate(&secret, &account)?;
                if populated.data != secret.data {
                    ignore_not_found(api.update(&PostParams::default(), &populated).await)?;
                }
            }
            None => ignore_not_found(api.delete(name, &DeleteParams::uid(secret.uid())).await)?,
        }
        Ok(Action::Done)
    }
}

impl TokenSecrets {
    /// An account is often created along with its Secret, so a cache miss is checked with the API server.
    async fn account_of(&self, secret: &Secret) -> Result<Option<Arc<ServiceAccount>>, Error> {
        let (namespace, name) = (secret.key().namespace, account_name(secret));
        let uid = annotation(&secret.metadata, ACCOUNT_UID).filter(|uid| !uid.is_empty());
        let has_uid = |account: &Arc<ServiceAccount>| uid.is_none_or(|uid| uid == account.uid());
        if let Some(cached) = self.accounts.find(&namespace, name).filter(has_uid) {
            return Ok(Some(cached));
        }
        Ok(self.client.namespaced(&namespace).get_opt(name).await?.map(Arc::new).filter(has_uid))
    }

    /// The Secret with the current CA and any missing fields. An existing token is never replaced.
    fn populate(&self, secret: &Secret, account: &ServiceAccount) -> Result<Secret, ReconcileError> {
        let ObjectKey { namespace, name } = account.key();
        let lacks = |key| secret.data.as_ref().and_then(|data| data.get(key)).is_none_or(|value| value.0.is_empty());
        let mut populated = secret.clone();
        let mut set = |key: &str, value: &str| {
            populated.data.get_or_insert_default().insert(key.to_owned(), ByteString(value.into()));
        };
        if let Some(root_ca) = &self.root_ca {
            set("ca.crt", root_ca);
        }
        if lacks("namespace") {
            set("namespace", &namespace);
        }
        if lacks("token") {
            let claims = json!({
                "iss": "kubernetes/serviceaccount",
                "sub": format!("system:serviceaccount:{namespace}:{name}"),
                "kubernetes.io/serviceaccount/namespace": namespace,
                "kubernetes.io/serviceaccount/secret.name": secret.metadata.name,
                "kubernetes.io/serviceaccount/service-account.name": name,
                "kubernetes.io/serviceaccount/service-account.uid": account.uid(),
            });
            set("token", &self.signer.sign(&claims).map_err(|_| ReconcileError::other("failed to sign the token"))?);
        }
        annotate(&mut populated.metadata, ACCOUNT_UID, account.uid());
        Ok(populated)
    }

    async fn remove_reference(&self, namespace: &str, account: &str, secret: &str) -> Result<(), Error> {
        let Some(account) = self.accounts.find(namespace, account) else { return Ok(()) };
        let mut updated = (*account).clone();
        if let Some(references) = &mut updated.secrets {
            references.retain(|reference| reference.name.as_deref() != Some(secret));
        }
        if updated.secrets == account.secrets {
            return Ok(());
        }
        ignore_not_found(self.client.namespaced(namespace).update(&PostParams::default(), &updated).await)
    }
}
