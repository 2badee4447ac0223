//! The ConfigMap from which every agent learns the control plane's machines. Each machine writes its own key.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trireme_cluster::failover::{CONFIG_MAP, Server};

use crate::admin::AdminClient;

fn path() -> String {
    format!("/api/v1/namespaces/kube-system/configmaps/{CONFIG_MAP}")
}

/// The machines by name. They are read from the API server's cache, which works without a quorum.
pub(crate) async fn list(api: &AdminClient) -> anyhow::Result<BTreeMap<String, Server>> {
    let mut config_map = api.get(&format!("{}?resourceVersion=0", path())).await?;
    Ok(Server::parse_all(&serde_json::from_value::<Option<_>>(config_map["data"].take())?.unwrap_or_default()))
}

/// Adds or updates a machine.
pub(crate) async fn register(api: &AdminClient, name: &str, server: &Server) -> anyhow::Result<()> {
    let metadata = json!({"namespace": "kube-system", "name": CONFIG_MAP});
    api.apply(&path(), &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).await?;
    set(api, name, serde_json::to_string(server)?.into()).await
}

pub(crate) async fn unregister(api: &AdminClient, name: &str) -> anyhow::Result<()> {
    set(api, name, Value::Null).await
}

async fn set(api: &AdminClient, name: &str, value: Value) -> anyhow::Result<()> {
    api.merge(&path(), &json!({"data": {name: value}})).await
}

/// Removes the list, which in a restored cluster names the original's machines.
pub(crate) async fn clear(api: &AdminClient) -> anyhow::Result<()> {
    api.delete(&path()).await
}
