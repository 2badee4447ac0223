//! Watches single objects that Pods refer to, since a node may not list all Secrets.
//!
//! An actor owns the informers. An object is watched from its first use until it has been unused for a few minutes. A
//! Pod's worker uses it at least once a minute, so after a panic the informers are started again on demand.

use crate::error::{Error, Result};
use actix::{Actor, AsyncContext as _, Context, Handler, Message, MessageResult};
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use trireme_client::{Client, Informer, ObjectKey, Tasks, TypedResource};
use trireme_service::CancellationToken;
use trireme_service::actor::{self, Address, Limits};

const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the first list of an object may take.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// A watch-based cache of objects of one kind, looked up by name.
#[derive(Clone)]
pub(super) struct ObjectCache<K: TypedResource> {
    manager: Address<InformerManager<K>>,
    kind: &'static str,
    shutdown: CancellationToken,
}

impl<K: TypedResource> ObjectCache<K> {
    pub(super) fn start(client: &Client, tasks: &Tasks, kind: &'static str) -> Self {
        let shutdown = tasks.token().clone();
        let (client, tasks, runtime) = (client.clone(), tasks.clone(), Handle::current());
        let create = move || InformerManager {
            client: client.clone(),
            tasks: tasks.clone(),
            runtime: runtime.clone(),
            informers: HashMap::new(),
        };
        Self { manager: actor::spawn_instance("object cache", kind, create, Limits::default()), kind, shutdown }
    }

    pub(super) async fn get(&self, namespace: &str, name: &str) -> Result<Arc<K>> {
        // Informers stop at shutdown, and a new one would never sync.
        let found = self.shutdown.run_until_cancelled(self.look_up(namespace, name)).await;
        found.unwrap_or_else(|| Err(Error::Api(format!("{} cache: the kubelet is shutting down", self.kind))))
    }

    async fn look_up(&self, namespace: &str, name: &str) -> Result<Arc<K>> {
        let informer = self.manager.send(GetInformer(ObjectKey::new(namespace, name), PhantomData)).await;
        let informer = informer.map_err(|error| Error::Api(format!("{} cache: {error}", self.kind)))?;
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
    /// The service's runtime, on which the informers make their requests.
    runtime: Handle,
    /// Each object's informer, and when it was last used.
    informers: HashMap<ObjectKey, (Informer<K>, Instant)>,
}

/// Returns the informer of an object, starting it if necessary.
struct GetInformer<K>(ObjectKey, PhantomData<K>);

impl<K: TypedResource> Message for GetInformer<K> {
    type Result = Informer<K>;
}

impl<K: TypedResource> Actor for InformerManager<K> {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.run_interval(IDLE_TIMEOUT / 5, |manager, _| {
            manager.informers.retain(|_, (_, last_used)| last_used.elapsed() < IDLE_TIMEOUT);
        });
    }
}

impl<K: TypedResource> Handler<GetInformer<K>> for InformerManager<K> {
    type Result = MessageResult<GetInformer<K>>;

    fn handle(&mut self, GetInformer(key, _): GetInformer<K>, _: &mut Context<Self>) -> Self::Result {
        let (informer, last_used) = self.informers.entry(key).or_insert_with_key(|key| {
            let _runtime = self.runtime.enter();
            let informer = Informer::<K>::builder(&self.client)
                .namespace(key.namespace.clone())
                .fields(format!("metadata.name={}", key.name))
                .tolerate_forbidden()
                .start(&self.tasks);
            (informer, Instant::now())
        });
        *last_used = Instant::now();
        MessageResult(informer.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::node::v1::RuntimeClass;
    use serde_json::json;
    use trireme_testkit::MockApi;

    #[tokio::test]
    async fn objects_are_served_after_a_panic_and_until_shutdown() {
        let api = MockApi::start().await.unwrap();
        let put = |handler: &str| {
            let class = json!({
                "apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "a"}, "handler": handler,
            });
            api.put("runtimeclasses", class);
        };
        let client = Client::new(trireme_client::Config::from_kubeconfig(api.kubeconfig(), None).unwrap()).unwrap();
        let cache = ObjectCache::<RuntimeClass>::start(&client, &Tasks::default(), "runtimeclass");
        put("runc");
        assert_eq!(cache.get("", "a").await.unwrap().handler, "runc");

        cache.manager.inject_panic().await;
        put("runsc");
        assert_eq!(cache.get("", "a").await.unwrap().handler, "runsc");

        cache.shutdown.cancel();
        assert!(cache.get("", "b").await.unwrap_err().to_string().contains("shutting down"));
    }
}
