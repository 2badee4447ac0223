//! Creates and deletes an owner's Pods, with upstream's events.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{self, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::{Client, DeleteParams, Error, EventRecorder, EventType, Object, TypedResource};
use trireme_machinery::infallible;

use super::{effects, names, owner};
use crate::common::requests::run_all;
use crate::slim::Pod;

/// Creates and deletes Pods for owners of any kind.
#[derive(Debug, Clone)]
pub(crate) struct PodControl {
    pub(crate) client: Client,
    pub(crate) events: EventRecorder,
}

/// Builds a Pod from a template. Its name is generated here, so that a repeated request creates no duplicate.
pub(crate) fn from_template<O: TypedResource>(template: &PodTemplateSpec, owner: &O) -> v1::Pod {
    let meta = template.metadata.clone().unwrap_or_default();
    let base = names::prefix(owner.meta().name.as_deref().unwrap_or_default());
    v1::Pod {
        metadata: ObjectMeta {
            name: Some(names::generate(&base)),
            generate_name: Some(base),
            namespace: owner.meta().namespace.clone(),
            labels: meta.labels,
            annotations: meta.annotations,
            finalizers: meta.finalizers,
            owner_references: Some(vec![owner::reference_to(owner)]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

/// A Pod's name, and the JSON that creates it.
struct EncodedPod {
    name: String,
    json: String,
}

impl EncodedPod {
    fn new(pod: &v1::Pod) -> Self {
        let bytes = infallible::serialized(trireme_codecs::encode(pod));
        let json = infallible::serialized(String::from_utf8(bytes));
        Self { name: pod.metadata.name.clone().unwrap_or_default(), json }
    }
}

/// Returns copies of a Pod with a generated name, each with a new name.
fn replicas(model: &v1::Pod) -> impl Fn(usize) -> EncodedPod + use<> {
    let prefix = model.metadata.generate_name.clone().unwrap_or_default();
    let EncodedPod { name, json } = EncodedPod::new(model);
    // The name is random, so no label or annotation before it has this text.
    let parts = json.split_once(&format!(r#""name":"{name}""#)).unwrap_or_default();
    let [before, after] = [parts.0, parts.1].map(str::to_owned);
    move |_| {
        let name = names::generate(&prefix);
        EncodedPod { json: [&before, r#""name":""#, &name, "\"", &after].concat(), name }
    }
}

/// The batch sizes, until `count` is reached or `should_continue` returns false.
fn batches(count: usize, should_continue: impl Fn() -> bool) -> impl Iterator<Item = usize> {
    effects::slow_start_batch_sizes(count).take_while(move |_| should_continue())
}

impl PodControl {
    /// Creates Pods in batches that double while all succeed, so that a rejection, such as by a quota, occurs once
    /// instead of once per Pod. Stops early if `should_continue` returns false or the namespace is terminating.
    pub(crate) async fn create<O: TypedResource>(
        &self,
        owner: &O,
        count: usize,
        should_continue: impl Fn() -> bool,
        build_pod: impl Fn(usize) -> v1::Pod,
    ) -> Result<(), Error> {
        self.create_encoded(owner, count, should_continue, |index| EncodedPod::new(&build_pod(index))).await
    }

    /// Like [`Self::create`], for Pods that differ only in their names. They are encoded once.
    pub(crate) async fn create_replicas<O: TypedResource>(
        &self,
        owner: &O,
        count: usize,
        should_continue: impl Fn() -> bool,
        template: &PodTemplateSpec,
    ) -> Result<(), Error> {
        if count == 0 {
            return Ok(());
        }
        self.create_encoded(owner, count, should_continue, replicas(&from_template(template, owner))).await
    }

    async fn create_encoded<O: TypedResource>(
        &self,
        owner: &O,
        count: usize,
        should_continue: impl Fn() -> bool,
        encode_pod: impl Fn(usize) -> EncodedPod,
    ) -> Result<(), Error> {
        let mut indexes = 0..count;
        for size in batches(count, should_continue) {
            let creates = indexes.by_ref().take(size).map(|index| self.create_one(owner, encode_pod(index))).collect();
            match run_all(creates).await {
                Err(error) if error.is_namespace_terminating() => break,
                other => other?,
            }
        }
        Ok(())
    }

    /// Creates one Pod.
    async fn create_one<O: TypedResource>(&self, owner: &O, pod: EncodedPod) -> Result<(), Error> {
        let api = self.client.namespaced::<v1::Pod>(owner.meta().namespace.clone().unwrap_or_default());
        match api.create_encoded_with_retry(&pod.name, pod.json.into()).await {
            Ok(name) => {
                self.events.event(owner, EventType::Normal, "SuccessfulCreate", format!("Created pod: {name}"));
                Ok(())
            }
            // Creates are expected to fail in a terminating namespace.
            Err(error) if error.is_namespace_terminating() => Err(error),
            Err(error) => {
                self.events.event(owner, EventType::Warning, "FailedCreate", format!("Error creating: {error}"));
                Err(error)
            }
        }
    }

    /// Deletes Pods concurrently.
    pub(crate) async fn delete<O: TypedResource>(&self, owner: &O, pods: &[Arc<Pod>]) -> Result<(), Error> {
        run_all(pods.iter().map(|pod| self.delete_one(owner, pod)).collect()).await
    }

    /// Deletes one pod.
    pub(crate) async fn delete_one<O: TypedResource>(&self, owner: &O, pod: &Pod) -> Result<(), Error> {
        let key = pod.key();
        match self.client.namespaced::<Pod>(&key.namespace).delete(&key.name, &DeleteParams::uid(pod.uid())).await {
            Ok(_) => {
                self.events.event(owner, EventType::Normal, "SuccessfulDelete", format!("Deleted pod: {}", key.name));
                Ok(())
            }
            Err(error) if error.is_not_found() => Ok(()),
            Err(error) => {
                self.events.event(owner, EventType::Warning, "FailedDelete", format!("Error deleting: {error}"));
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use k8s_openapi::api::apps::v1::ReplicaSet;
    use serde_json::json;

    use super::*;

    #[test]
    fn replicas_differ_from_their_model_only_in_the_name() {
        let owner: ReplicaSet = serde_json::from_value(json!({"metadata": {"name": "web", "uid": "u"}})).unwrap();
        let template = json!({"metadata": {"labels": {"name": "web"}}, "spec": {"containers": [{"name": "web"}]}});
        let mut model = from_template(&serde_json::from_value(template).unwrap(), &owner);
        let [first, second] = [0, 1].map(replicas(&model));
        assert!(first.name.starts_with("web-") && first.name != second.name);
        model.metadata.name = Some(first.name);
        assert_eq!(first.json, EncodedPod::new(&model).json);
    }

    #[test]
    fn pods_are_created_in_growing_batches() {
        assert_eq!(batches(10, || true).collect::<Vec<_>>(), [1, 2, 4, 3]);
        assert_eq!(batches(0, || true).count(), 0);
    }

    #[test]
    fn creation_stops_when_the_owner_is_deleted() {
        let checks = Cell::new(0);
        let owner_exists = || checks.replace(checks.get() + 1) < 2;
        assert_eq!(batches(10, owner_exists).collect::<Vec<_>>(), [1, 2]);
    }
}
