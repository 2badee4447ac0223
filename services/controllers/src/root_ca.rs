//! Publishes the API server's CA in a ConfigMap in every namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::{Action, Client, Controller, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store};

use crate::cluster::Cluster;
use crate::service_account::is_active;

const NAME: &str = "root-ca-certificate-publisher";
/// Name of the ConfigMap.
pub(crate) const CONFIG_MAP: &str = "kube-root-ca.crt";
const DESCRIPTION_KEY: &str = "kubernetes.io/description";
/// Upstream's description, since clients see it.
const DESCRIPTION_TEXT: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters.";

struct RootCas {
    client: Client,
    ca_bundle: String,
    namespaces: Store<Namespace>,
    config_maps: Store<ConfigMap>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster, ca_bundle: String) -> (Controller, Arc<dyn Reconciler>) {
    let (namespaces, config_maps) = (cluster.namespaces(), cluster.root_cas());
    let controller = cluster
        .controller(NAME)
        .watch(&namespaces, |namespace| vec![namespace.key()])
        .watch(&config_maps, |config_map| vec![ObjectKey::cluster(config_map.key().namespace)]);
    let reconciler = RootCas {
        client: cluster.client.clone(),
        ca_bundle,
        namespaces: namespaces.store(),
        config_maps: config_maps.store(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for RootCas {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        if !self.namespaces.get(key).is_some_and(|n| is_active(&n)) {
            return Ok(Action::Done);
        }
        let api = self.client.namespaced::<ConfigMap>(&key.name);
        let data = Some(BTreeMap::from([("ca.crt".to_owned(), self.ca_bundle.clone())]));
        let Some(existing) = self.config_maps.find(&key.name, CONFIG_MAP) else {
            let config_map = ConfigMap {
                metadata: ObjectMeta {
                    name: Some(CONFIG_MAP.to_owned()),
                    namespace: Some(key.name.clone()),
                    annotations: Some(BTreeMap::from([(DESCRIPTION_KEY.to_owned(), DESCRIPTION_TEXT.to_owned())])),
                    ..ObjectMeta::default()
                },
                data,
                ..ConfigMap::default()
            };
            return match api.create(&PostParams::default(), &config_map).await {
                Err(error) if error.is_namespace_terminating() => Ok(Action::Done),
                other => other.map(|_| Action::Done).map_err(Into::into),
            };
        };
        let description = existing.metadata.annotations.as_ref().and_then(|a| a.get(DESCRIPTION_KEY));
        if existing.data == data && description.is_some_and(|d| d == DESCRIPTION_TEXT) {
            return Ok(Action::Done);
        }
        let mut config_map = (*existing).clone();
        config_map.data = data;
        config_map
            .metadata
            .annotations
            .get_or_insert_default()
            .insert(DESCRIPTION_KEY.to_owned(), DESCRIPTION_TEXT.to_owned());
        api.update(&PostParams::default(), &config_map).await?;
        Ok(Action::Done)
    }
}
