//! The writes to a StatefulSet's Pods and claims, with their Events.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{self, PersistentVolumeClaim};
use serde_json::json;
use trireme_client::{
    Client, DeleteParams, Error, EventRecorder, EventType, Object, Patch, PatchParams, PostParams, Store,
};

use super::{identity, retention};
use crate::common::effects::ignore_not_found;
use crate::common::pods;
use crate::slim::Pod;

pub(super) struct StatefulPodControl {
    pub(super) client: Client,
    pub(super) events: EventRecorder,
    pub(super) claims: Store<PersistentVolumeClaim>,
}

impl StatefulPodControl {
    /// Creates an ordinal's claims and then its Pod.
    pub(super) async fn create(&self, set: &StatefulSet, ordinal: i32, pod: &v1::Pod) -> Result<(), Error> {
        let key = pod.key();
        for claim in identity::claims(set, ordinal) {
            match self.claims.get(&claim.key()) {
                // The claim's deletion requeues the set.
                Some(old) if retention::is_condemned(&old, &key.name) => {
                    self.record_event(
                        set,
                        "Create",
                        &key.name,
                        Some(format!("pvc {} is being deleted", old.key().name)),
                    );
                    return Ok(());
                }
                Some(_) => {}
                None => self.create_claim(set, ordinal, claim).await?,
            }
        }
        let result = self.client.namespaced(key.namespace).create(&PostParams::default(), pod).await;
        self.record_event(set, "Create", &key.name, result.as_ref().err());
        result.map(drop)
    }

    pub(super) async fn delete(&self, set: &StatefulSet, pod: &Pod) -> Result<(), Error> {
        let key = pod.key();
        let result = ignore_not_found(
            self.client.namespaced::<Pod>(key.namespace).delete(&key.name, &DeleteParams::uid(pod.uid())).await,
        );
        self.record_event(set, "Delete", &key.name, result.as_ref().err());
        result
    }

    /// Restores an existing Pod's identity labels, the claims that it waits for, and their owners.
    pub(super) async fn repair(&self, set: &StatefulSet, ordinal: i32, pod: &Pod) -> Result<(), Error> {
        let key = pod.key();
        let is_retained = identity::ordinals(set).contains(&ordinal) && !pod.is_deleting();
        for claim in identity::claims(set, ordinal) {
            if let Some(existing) = self.claims.get(&claim.key()) {
                let Some(owners) = retention::desired_owners(set, ordinal, Some(pod), &existing) else { continue };
                let mut updated = (*existing).clone();
                updated.metadata.owner_references = Some(owners);
                self.client.namespaced(&key.namespace).update(&PostParams::default(), &updated).await?;
            } else if is_retained && pods::phase(pod) == "Pending" {
                self.create_claim(set, ordinal, claim).await?;
            }
        }
        let labels = BTreeMap::from(identity::labels(set, ordinal));
        if is_retained
            && labels.iter().any(|(name, value)| {
                pod.metadata.labels.as_ref().and_then(|existing| existing.get(name)) != Some(value)
            })
        {
            let patch = Patch::Strategic(json!({"metadata": {"uid": pod.uid(), "labels": labels}}));
            let result =
                self.client.namespaced::<Pod>(key.namespace).patch(&key.name, &PatchParams::default(), &patch).await;
            self.record_event(set, "Update", &key.name, result.as_ref().err());
            result?;
        }
        Ok(())
    }

    async fn create_claim(
        &self,
        set: &StatefulSet,
        ordinal: i32,
        mut claim: PersistentVolumeClaim,
    ) -> Result<(), Error> {
        if let Some(owners) = retention::desired_owners(set, ordinal, None, &claim) {
            claim.metadata.owner_references = Some(owners);
        }
        let (name, pod) =
            (claim.key().name, format!("Pod {} in StatefulSet {}", identity::pod_name(set, ordinal), set.key().name));
        let result = self.client.namespaced(set.key().namespace).create(&PostParams::default(), &claim).await;
        match &result {
            Ok(_) => self.events.event(
                set,
                EventType::Normal,
                "SuccessfulCreate",
                format!("Create Claim {name} {pod} success"),
            ),
            Err(error) if error.is_already_exists() => {}
            Err(error) => self.events.event(
                set,
                EventType::Warning,
                "FailedCreate",
                format!("Create Claim {name} for {pod} failed error: {error}"),
            ),
        }
        result.map(drop)
    }

    fn record_event(&self, set: &StatefulSet, verb: &str, pod: &str, error: Option<impl std::fmt::Display>) {
        let (kind, reason, result) = match error {
            None => (EventType::Normal, "Successful", "successful".to_owned()),
            Some(error) => (EventType::Warning, "Failed", format!("failed error: {error}")),
        };
        self.events.event(
            set,
            kind,
            &format!("{reason}{verb}"),
            format!("{verb} Pod {pod} in StatefulSet {} {result}", set.key().name),
        );
    }
}
