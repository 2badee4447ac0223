//! A type-erased informer that triggers a controller's keys or is read by its reconciler.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use trireme_telemetry::Hop;

use crate::context::{Effect, Write};
use crate::informer::{Change, Informer};
use crate::key::ObjectKey;
use crate::object::Kept;
use crate::scope::Scope;
use crate::wake::Wakes;

use super::terms::Terms;

type Keys<K> = Arc<dyn Fn(&Change<K>) -> Vec<ObjectKey> + Send + Sync>;
type Wait<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Queues the keys of changes until it is dropped.
pub(super) struct Listening(pub(super) Wait<'static>);

/// A type-erased informer.
pub(super) trait Source: Send + Sync {
    /// Subscribes to changes.
    fn listen(&self, terms: Arc<Terms>) -> Wait<'_, Listening>;
    /// Visits the keys of all objects in the selected shards, with each object's cause.
    fn each(&self, scope: &Scope, is_meant: &dyn Fn(&ObjectKey) -> bool, wake: &dyn Fn(ObjectKey, Wakes));
    /// Waits until it has seen everything written before a shard was acquired.
    fn fresh<'a>(&'a self, scope: &'a Scope, shard: u32, epoch: i64) -> Wait<'a>;
    /// Waits for everything written before the call.
    fn refreshed(&self) -> Wait<'_>;
    /// Waits until it has seen a write, if it can see it.
    fn saw<'a>(&'a self, write: &'a Write) -> Wait<'a>;
}

/// Which changes of an informer queue keys.
pub(super) enum Wakened<K> {
    /// None: it is only read.
    None,
    /// Changes, and the existing objects when work begins.
    All(Keys<K>),
    /// Only changes.
    ByNews(Keys<K>),
}

pub(super) struct FromInformer<K> {
    informer: Informer<K>,
    wakened: Wakened<K>,
}

impl<K: Kept> FromInformer<K> {
    pub(super) fn new(informer: &Informer<K>, wakened: Wakened<K>) -> Self {
        Self { informer: informer.clone(), wakened }
    }
}

impl<K: Kept> Source for FromInformer<K> {
    fn listen(&self, terms: Arc<Terms>) -> Wait<'_, Listening> {
        Box::pin(async move {
            let keys = match &self.wakened {
                Wakened::None => return Listening(Box::pin(std::future::pending())),
                Wakened::All(keys) | Wakened::ByNews(keys) => keys.clone(),
            };
            let mut news = self.informer.news(&terms.missed).await;
            Listening(Box::pin(async move {
                while let Some(event) = news.recv().await {
                    keys(&event.change).into_iter().for_each(|key| terms.wake(key, event.cause));
                }
                std::future::pending().await
            }))
        })
    }

    fn each(&self, scope: &Scope, is_meant: &dyn Fn(&ObjectKey) -> bool, wake: &dyn Fn(ObjectKey, Wakes)) {
        let Wakened::All(keys) = &self.wakened else { return };
        // An object in a shard queues keys of that shard.
        let is_parted = self.informer.is_within(scope);
        self.informer.store().each(|at, entry| {
            if is_parted && !is_meant(at) {
                return;
            }
            let keys = keys(&Change::Added(entry.object.clone()));
            let cause = entry.cause.over(Hop::Informer);
            keys.into_iter().filter(|key| is_meant(key)).for_each(|key| wake(key, cause.into()));
        });
    }

    fn fresh<'a>(&'a self, scope: &'a Scope, shard: u32, epoch: i64) -> Wait<'a> {
        Box::pin(async move {
            if self.informer.is_within(scope) {
                return self.informer.covers(shard, epoch).await;
            }
            self.informer.synced().await;
            self.informer.reached(epoch).await;
        })
    }

    fn refreshed(&self) -> Wait<'_> {
        Box::pin(async {
            self.informer.refresh().await;
        })
    }

    fn saw<'a>(&'a self, write: &'a Write) -> Wait<'a> {
        let follows = self.informer.resource();
        let is_seen = follows.group == write.resource.group
            && follows.plural == write.resource.plural
            && self.informer.looks_at(write.key.place());
        if !is_seen {
            return Box::pin(std::future::ready(()));
        }
        match &write.effect {
            Effect::Revision(revision) | Effect::Deleted { revision, .. } if *revision > 0 => {
                Box::pin(self.informer.reached(*revision))
            }
            // The response had no revision, so wait for the deletion itself.
            Effect::Deleted { uid, .. } => Box::pin(self.informer.until(&write.key, move |object| {
                object.is_none_or(|o| o.is_deleting() || uid.as_deref().is_some_and(|u| u != o.uid()))
            })),
            Effect::Revision(_) => Box::pin(std::future::ready(())),
        }
    }
}
