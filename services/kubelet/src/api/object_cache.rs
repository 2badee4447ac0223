//! Watches single objects that Pods refer to, since a node may not list all Secrets.
//!
//! One task owns the informers. An object is watched from its first use until it has been unused for a few minutes. A
//! Pod's worker uses it at least once a minute.

use crate::error::{Error, Result};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use trireme_client::{Client, Informer, ObjectKey, Tasks, TypedResource};

const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the first list of an object may take.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

struct Lookup<K> {
    key: ObjectKey,
    reply: oneshot::Sender<Informer<K>>,
}

/// A watch-based cache of objects of one kind, looked up by name.
#[derive(Clone)]
pub(super) struct ObjectCache<K> {
    lookups: mpsc::Sender<Lookup<K>>,
    kind: &'static str,
}

impl<K: TypedResource> ObjectCache<K> {
    pub(super) fn start(client: &Client, tasks: &Tasks, kind: &'static str) -> Self {
        let (lookups, receiver) = mpsc::channel(64);
        let manager = InformerManager { client: client.clone(), tasks: tasks.clone(), informers: HashMap::new() };
        tasks.spawn("followed objects", manager.run(receiver));
        Self { lookups, kind }
    }

    pub(super) async fn get(&self, namespace: &str, name: &str) -> Result<Arc<K>> {
        let (reply, informer) = oneshot::channel();
        let lookup = Lookup { key: ObjectKey::new(namespace, name), reply };
        let stopped = || Error::Api(format!("{} cache: the kubelet is shutting down", self.kind));
        self.lookups.send(lookup).await.map_err(|_| stopped())?;
        let informer = informer.await.map_err(|_| stopped())?;
        tokio::time::timeout(SYNC_TIMEOUT, informer.synced()).await.map_err(|_| {
            Error::Api(format!("failed to sync {} cache: timed out waiting for the condition", self.kind))
        })?;
        let found = informer.store().find(namespace, name);
        found.ok_or_else(|| Error::NotFound(format!("{} \"{name}\" not found", self.kind)))
    }
}

struct InformerManager<K> {
    client: Client,
    tasks: Tasks,
    informers: HashMap<ObjectKey, (Informer<K>, Instant)>,
}

impl<K: TypedResource> InformerManager<K> {
    async fn run(mut self, mut lookups: mpsc::Receiver<Lookup<K>>) {
        let mut sweep = tokio::time::interval(IDLE_TIMEOUT / 5);
        loop {
            tokio::select! {
                lookup = lookups.recv() => {
                    let Some(Lookup { key, reply }) = lookup else { return };
                    // The caller may have been cancelled.
                    let _ = reply.send(self.get_or_start(key));
                }
                _ = sweep.tick() => self.informers.retain(|_, (_, last_used)| last_used.elapsed() < IDLE_TIMEOUT),
            }
        }
    }

    fn get_or_start(&mut self, key: ObjectKey) -> Informer<K> {
        let entry = self.informers.entry(key).or_insert_with_key(|key| {
            let informer = Informer::<K>::builder(&self.client)
                .namespace(key.namespace.clone())
                .fields(format!("metadata.name={}", key.name))
                .revocable()
                .start(&self.tasks);
            (informer, Instant::now())
        });
        entry.1 = Instant::now();
        entry.0.clone()
    }
}
