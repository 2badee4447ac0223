//! The ConfigMap that exists during a rotation, so that only one machine leads it and no other joins meanwhile.

use serde_json::json;

use crate::admin::AdminClient;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "trireme-key-rotation";

pub(crate) struct Record {
    /// The machine that leads it.
    pub(crate) machine: String,
    /// Whether all machines use the new keys, and all Secrets were rewritten.
    pub(super) can_finish: bool,
}

pub(crate) fn path() -> String {
    format!("{CONFIG_MAPS}/{NAME}")
}

pub(super) async fn read(api: &AdminClient) -> anyhow::Result<Option<Record>> {
    Ok(api.get_opt(&path()).await?.map(|map| Record {
        machine: map["data"]["machine"].as_str().unwrap_or_default().to_owned(),
        can_finish: map["data"]["canFinish"] == "true",
    }))
}

/// Unless it `exists`, this fails if another machine has just created it.
pub(super) async fn write(api: &AdminClient, machine: &str, can_finish: bool, exists: bool) -> anyhow::Result<()> {
    let object = json!({"metadata": {"name": NAME}, "data": {"machine": machine, "canFinish": can_finish.to_string()}});
    if exists { api.merge(&path(), &object).await } else { api.create(CONFIG_MAPS, &object).await.map(drop) }
}

pub(super) async fn delete(api: &AdminClient) -> anyhow::Result<()> {
    api.delete(&path()).await
}
