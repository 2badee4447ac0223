//! The `scale` subresource of an autoscaler's target.

use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use serde_json::Value;
use trireme_client::{Client, DynApi, Error, ReconcileError};

use crate::common::scalable;

/// How many times a scale update is attempted when concurrent status changes cause conflicts.
const MAX_ATTEMPTS: usize = 5;

pub(super) struct Target {
    api: DynApi,
    name: String,
    scale: Value,
}

impl Target {
    pub(super) async fn get(
        client: &Client,
        namespace: &str,
        reference: &CrossVersionObjectReference,
    ) -> Result<Self, ReconcileError> {
        let api_version = reference.api_version.as_deref().unwrap_or("v1");
        let resource = scalable::resource(client, api_version, &reference.kind).await?;
        if !resource.namespaced {
            return Err(ReconcileError::other(format!("{} is not namespaced", resource.group_resource())));
        }
        let api = client.dynamic(&resource, namespace);
        let scale = api.get_subresource(&reference.name, "scale").await?;
        Ok(Self { api, name: reference.name.clone(), scale })
    }

    /// The number of Pods that the target should have.
    pub(super) fn replicas(&self) -> i32 {
        self.count("spec")
    }

    /// The number of Pods that the target currently has.
    pub(super) fn status_replicas(&self) -> i32 {
        self.count("status")
    }

    pub(super) fn selector(&self) -> &str {
        self.scale["status"]["selector"].as_str().unwrap_or_default()
    }

    fn count(&self, section: &str) -> i32 {
        self.scale[section]["replicas"].as_i64().and_then(|count| count.try_into().ok()).unwrap_or(0)
    }

    /// Sets the replica count, unless another client has changed it since it was read: the decision was based on the
    /// old count.
    pub(super) async fn resize(&mut self, replicas: i32) -> Result<(), Error> {
        let (old_replicas, mut attempts) = (self.replicas(), 1);
        loop {
            self.scale["spec"]["replicas"] = replicas.into();
            match self.api.update_subresource(&self.name, "scale", &self.scale).await {
                Err(conflict) if conflict.is_conflict() && attempts < MAX_ATTEMPTS => {
                    self.scale = self.api.get_subresource(&self.name, "scale").await?;
                    if self.replicas() != old_replicas {
                        return Err(conflict);
                    }
                    attempts += 1;
                }
                result => return result.map(drop),
            }
        }
    }
}
