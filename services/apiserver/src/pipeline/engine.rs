//! The state that all verbs share, and the lookup of a request's kind.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::{Details, Reason, Status};
use trireme_service::health::Health;

use super::Handler;
use super::audit::Audit;
use super::limit::Limits;
use super::startup::Roles;
use crate::admission;
use crate::auth::{Authenticator, Authorizer};
use crate::cache::{Cache, CacheReader};
use crate::contract::{Companions, Context, Documents, RequestInfo};
use crate::conversion::Converter;
use crate::storage::codec::Codec;
use crate::storage::leases::Leases;
use crate::storage::read_index::ReadIndex;
use crate::storage::{Client, Encryption, keys};

/// Serves requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Engine {
    inner: Arc<Inner>,
}

/// What an engine is made of.
pub(crate) struct Inner {
    /// What all keys in the store begin with.
    pub(crate) root: Arc<str>,
    /// The store.
    pub(crate) client: Client,
    /// The watch cache.
    pub(crate) cache: Cache,
    /// The same, as others see it.
    pub(crate) reader: CacheReader,
    /// Read indexes.
    pub(crate) reads: ReadIndex,
    /// Which values are sealed.
    pub(crate) sealing: Encryption,
    /// Leases of Events.
    pub(crate) event_leases: Leases,
    /// How old a cause may be that a reaction joins.
    pub(crate) trace_window: Duration,
    /// The shortest time of a watch that sets none.
    pub(crate) min_watch: Duration,
    /// What a request may take that does not say.
    pub(crate) request_timeout: Duration,
    /// How many requests are served at once.
    pub(crate) limits: Limits,
    /// Where audit events go.
    pub(crate) audit: Option<Audit>,
    /// The server's health checks.
    pub(crate) health: Health,
    /// How many objects of a collection are deleted at a time.
    pub(crate) delete_workers: usize,
    /// Whether writes are attributed and the change feed is served.
    pub(crate) change_feed: bool,
    /// Since when there is a server, and for how long `/livez` takes what begins with it for done.
    pub(super) begun: Instant,
    pub(super) livez_grace: Duration,
    pub(super) roles: Roles,
    parts: OnceLock<Parts>,
}

/// What is built on top of objects and asked by the engine. Given once, before the doors open.
pub(crate) struct Parts {
    /// Who asks.
    pub(crate) authenticator: Authenticator,
    /// Whether they may.
    pub(crate) authorizer: Authorizer,
    /// Plugins that change or refuse writes.
    pub(crate) admission: admission::Chain,
    /// Between the versions of a kind.
    pub(crate) converter: Converter,
    /// Writes that go along with those of a kind, by group and resource.
    pub(crate) companions: HashMap<(String, String), Arc<dyn Companions>>,
    /// What is asked of an object beside itself.
    pub(crate) handler: Arc<dyn Handler>,
    /// Documents outside of the API's objects.
    pub(crate) documents: Vec<Arc<dyn Documents>>,
}

/// What [`Engine::new`] takes.
pub(crate) struct Foundation {
    /// What all keys in the store begin with.
    pub(crate) root: Arc<str>,
    /// The store.
    pub(crate) client: Client,
    /// The watch cache.
    pub(crate) cache: Cache,
    /// Read indexes.
    pub(crate) reads: ReadIndex,
    /// Which values are sealed.
    pub(crate) sealing: Encryption,
    /// How long Events are kept.
    pub(crate) event_ttl: Duration,
    /// For how long they share a lease of the store.
    pub(crate) event_lease_reuse: Duration,
    /// For how long `/livez` takes what begins with the server for done.
    pub(crate) livez_grace: Duration,
    /// How old a cause may be that a reaction joins.
    pub(crate) trace_window: Duration,
    /// The shortest time of a watch that sets none.
    pub(crate) min_watch: Duration,
    /// What a request may take that does not say.
    pub(crate) request_timeout: Duration,
    /// How many requests are served at once.
    pub(crate) limits: Limits,
    /// Where audit events go.
    pub(crate) audit: Option<Audit>,
    /// The server's health checks.
    pub(crate) health: Health,
    /// How many objects of a collection are deleted at a time.
    pub(crate) delete_workers: usize,
    /// Whether writes are attributed and the change feed is served.
    pub(crate) change_feed: bool,
}

/// Where an object is, or where a kind's objects are.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// The kind in the version that is asked for.
    pub(crate) kind: Arc<Kind>,
    /// The namespace; empty for cluster-scoped kinds and for all namespaces.
    pub(crate) namespace: String,
    /// The name; empty for a collection.
    pub(crate) name: String,
}

// === impl Engine ===

impl Engine {
    /// An engine that still lacks its [`Parts`].
    pub(crate) fn new(foundation: Foundation) -> Self {
        let reader = CacheReader { cache: foundation.cache.clone(), root: foundation.root.clone() };
        Self {
            inner: Arc::new(Inner {
                root: foundation.root,
                client: foundation.client,
                cache: foundation.cache,
                reader,
                reads: foundation.reads,
                sealing: foundation.sealing,
                event_leases: Leases::new(foundation.event_ttl, foundation.event_lease_reuse),
                trace_window: foundation.trace_window,
                min_watch: foundation.min_watch,
                request_timeout: foundation.request_timeout,
                limits: foundation.limits,
                audit: foundation.audit,
                health: foundation.health,
                delete_workers: foundation.delete_workers.max(1),
                change_feed: foundation.change_feed,
                begun: Instant::now(),
                livez_grace: foundation.livez_grace,
                roles: Roles::default(),
                parts: OnceLock::new(),
            }),
        }
    }

    /// Gives the engine its parts; a second time does nothing.
    pub(crate) fn equip(&self, parts: Parts) {
        let _ = self.inner.parts.set(parts);
    }

    /// The parts, once they are there.
    pub(crate) fn parts(&self) -> Result<&Parts, Status> {
        self.inner.parts.get().ok_or_else(|| Status::service_unavailable("the API server is starting"))
    }

    /// Whether a header of this name, in lower case, may say who asks.
    pub(crate) fn reads_header(&self, name: &str) -> bool {
        self.inner.parts.get().is_some_and(|parts| parts.authenticator.reads(name))
    }

    /// The kind that a request is for; 404 in Kubernetes' words where there is none.
    pub(crate) fn target(&self, info: &RequestInfo) -> Result<Target, Status> {
        let kind = self
            .kinds()
            .by_resource(&info.group, &info.version, &info.resource)
            .ok_or_else(Status::unknown_resource)?;
        if !is_in_scope(&kind, info) {
            return Err(Status::unknown_resource());
        }
        let namespace = if kind.namespaced { info.namespace.clone() } else { String::new() };
        if !info.subresource.is_empty() && kind.subresource(&info.subresource).is_none() {
            return Err(match kind.custom {
                Some(_) => Status::not_found(&kind.group_resource(), &info.name),
                None => Status::unknown_resource(),
            });
        }
        Ok(Target { kind, namespace, name: info.name.clone() })
    }

    /// The kinds that are served now.
    pub(crate) fn kinds(&self) -> Arc<Registry> {
        self.cache.kinds()
    }

    /// How a kind is read from the store; kinds that are not stored have no codec.
    pub(crate) fn codec(&self, kind: &Kind) -> Result<Codec, Status> {
        self.cache.codec(&kind.storage).ok_or_else(Status::unknown_resource)
    }

    /// The key of an object, or what the keys of a collection begin with.
    pub(crate) fn key(&self, kind: &Kind, namespace: &str, name: &str) -> String {
        keys::key(&self.root, &kind.storage, namespace, name)
    }

    /// Waits, for a moment, until the cache has a revision of our own making, so that the client's next read by any of
    /// the API server's parts sees it.
    pub(crate) async fn settle(&self, revision: i64, context: &Context) {
        const TIMEOUT: Duration = Duration::from_millis(50);
        let until = context.deadline.min(Instant::now() + TIMEOUT);
        self.cache.reached(revision, until).await;
    }
}

impl std::ops::Deref for Engine {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.inner
    }
}

// === impl Target ===

impl Target {
    /// Group and resource, for messages.
    pub(crate) fn resource(&self) -> GroupResource {
        self.kind.group_resource()
    }

    /// 404 for the object.
    pub(crate) fn not_found(&self) -> Status {
        Status::not_found(&self.resource(), &self.name)
    }
}

/// Whether the request names a namespace just where its kind has one. It was authorized in the namespace that it names, and so
/// must reach nothing outside of that.
fn is_in_scope(kind: &Kind, info: &RequestInfo) -> bool {
    if !info.namespace.is_empty() {
        return kind.namespaced || info.is_own_namespace();
    }
    // Across namespaces there is the collection, and no path leads further.
    let of_collection = matches!(info.verb.as_str(), "list" | "watch" | "create" | "deletecollection");
    !kind.namespaced || (of_collection && info.parts.len() <= 1)
}

/// 405: the resource is there, the method is not.
pub(crate) fn method_not_allowed() -> Status {
    Status::failure(405, Reason::MethodNotAllowed, "the server does not allow this method on the requested resource")
        .with_details(Details::default())
}
