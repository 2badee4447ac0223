//! The ConfigMap that exists during a rotation, so that only one machine leads it and no other joins meanwhile.

use anyhow::Context as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::admin::AdminClient;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "trireme-key-rotation";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    /// The machine that leads it.
    pub(super) machine: String,
    /// The machines of the control plane when it began, which may have the new keys.
    pub(super) servers: Vec<String>,
    /// Since when all machines use the new keys, and all Secrets are rewritten.
    pub(super) switched: Option<Timestamp>,
}

/// The path of the ConfigMap in the API.
pub fn path() -> String {
    format!("{CONFIG_MAPS}/{NAME}")
}

pub(super) async fn read(api: &AdminClient) -> anyhow::Result<Option<Record>> {
    let parse = |map: Value| serde_json::from_str(map["data"]["rotation.json"].as_str().unwrap_or_default());
    api.get_opt(&path()).await?.map(parse).transpose().with_context(|| format!("invalid ConfigMap {NAME}"))
}

/// Unless it `exists`, this fails if another machine has just created it.
pub(super) async fn write(api: &AdminClient, record: &Record, exists: bool) -> anyhow::Result<()> {
    let object = json!({"metadata": {"name": NAME}, "data": {"rotation.json": serde_json::to_string(record)?}});
    if exists { api.merge(&path(), &object).await } else { api.create(CONFIG_MAPS, &object).await.map(drop) }
}

pub(super) async fn delete(api: &AdminClient) -> anyhow::Result<()> {
    api.delete(&path()).await
}
