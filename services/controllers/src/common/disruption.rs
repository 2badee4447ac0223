//! Deletes a Pod because of a taint.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use trireme_client::{Client, DeleteParams, Error, Object, Patch, PatchParams};

use crate::slim::Pod;

/// Marks the Pod as a `DisruptionTarget`, and deletes it. Succeeds if it is gone or replaced.
pub(crate) async fn evict(
    client: &Client,
    pod: &Pod,
    (reason, message): (&str, &str),
    now: Timestamp,
) -> Result<(), Error> {
    let key = pod.key();
    let api = client.namespaced::<Pod>(&key.namespace);
    let condition = PodCondition {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(Time(now)),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    };
    let patch = json!({"metadata": {"uid": pod.uid()}, "status": {"conditions": [condition]}});
    let evict = async {
        api.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch)).await?;
        api.delete(&key.name, &DeleteParams::uid(pod.uid())).await
    };
    match evict.await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        result => result.map(drop),
    }
}
