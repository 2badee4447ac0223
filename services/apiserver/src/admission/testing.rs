//! Fixtures for plugin tests: a store, and a cache that can lag behind it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin, Reinvocation, Versions};
use crate::auth::authorizer::{Mode, NamedAuthorizer};
use crate::auth::node::NodeAuthorizer;
use crate::auth::rbac::Rbac;
use crate::auth::{Authorizer, policy, testing};
use crate::storage::codec::Codec;
use crate::types::user::MASTERS;
use crate::types::{Context, Objects, Reader, RequestInfo, Stored, UserInfo};

/// A store and its possibly stale cache.
pub(crate) struct FakeStore {
    store: Arc<testing::Objects>,
    cache: Arc<testing::Objects>,
    /// How many times `wait_for_cache_sync` was called.
    pub(crate) cache_sync_calls: AtomicUsize,
    created: Mutex<Vec<Value>>,
}

impl FakeStore {
    /// Creates a store whose cache is up to date.
    pub(crate) fn cached(objects: Vec<Value>) -> Arc<Self> {
        let store = testing::Objects::new(objects);
        Arc::new(Self {
            cache: store.clone(),
            store,
            cache_sync_calls: AtomicUsize::default(),
            created: Mutex::default(),
        })
    }

    /// Creates a store whose cache has not seen these objects yet.
    pub(crate) fn uncached(objects: Vec<Value>) -> Arc<Self> {
        let store = testing::Objects::new(objects);
        Arc::new(Self {
            store,
            cache: Arc::default(),
            cache_sync_calls: AtomicUsize::default(),
            created: Mutex::default(),
        })
    }

    /// The objects that plugins created.
    pub(crate) fn created(&self) -> Vec<Value> {
        self.created.lock().clone()
    }
}

/// A write to admit. It is in the namespace `new` unless the object names one.
pub(crate) struct Write {
    pub(crate) context: Context,
    kind: Arc<Kind>,
    subresource: &'static str,
    namespace: String,
    pub(crate) object: Value,
    old: Option<Value>,
    dry_run: bool,
}

impl Write {
    /// A create of the given kind.
    pub(crate) fn new(kind: Arc<Kind>, object: Value) -> Self {
        let object_namespace = meta::namespace(&object);
        let namespace =
            if kind.namespaced && object_namespace.is_empty() { "new" } else { object_namespace }.to_owned();
        Self { context: Context::internal("test"), kind, subresource: "", namespace, object, old: None, dry_run: false }
    }

    /// A create by an administrator, of the kind that the object names.
    pub(crate) fn create_as_admin(object: Value) -> Self {
        let gvk = meta::gvk(&object);
        let kind = Registry::builtin().by_kind(&gvk.group, &gvk.version, &gvk.kind).unwrap();
        Self::new(kind, object).with_user(UserInfo::new("admin", &[MASTERS]))
    }

    /// A create of a built-in kind.
    pub(crate) fn create(group: &str, resource: &str, object: Value) -> Self {
        Self::new(Registry::builtin().by_resource(group, "v1", resource).unwrap(), object)
    }

    /// An update.
    pub(crate) fn update(group: &str, resource: &str, old: Value, new: Value) -> Self {
        Self { old: Some(old), ..Self::create(group, resource, new) }
    }

    /// Sets the subresource.
    pub(crate) fn subresource(self, subresource: &'static str) -> Self {
        Self { subresource, ..self }
    }

    /// Sets the user.
    pub(crate) fn with_user(self, user: UserInfo) -> Self {
        Self { context: Context::new(RequestInfo::default(), user), ..self }
    }

    /// Makes it a dry run.
    pub(crate) fn dry_run(self) -> Self {
        Self { dry_run: true, ..self }
    }

    /// The write's admission attributes.
    pub(crate) fn attributes(&mut self) -> Attributes<'_> {
        let is_new = self.old.is_none();
        Attributes {
            context: &self.context,
            kind: &self.kind,
            operation: if is_new { Operation::Create } else { Operation::Update },
            subresource: self.subresource,
            namespace: &self.namespace,
            name: if is_new { "" } else { meta::name(self.old.as_ref().unwrap()) },
            object: Some(&mut self.object),
            old: self.old.as_ref(),
            options: &Value::Null,
            dry_run: self.dry_run,
            reinvocation: Reinvocation::default(),
            versions: Versions::default(),
        }
    }

    /// Runs a plugin's mutating phase and returns the object.
    pub(crate) async fn mutate(mut self, plugin: &dyn Plugin) -> Result<Value, Status> {
        plugin.mutate(&mut self.attributes()).await?;
        Ok(self.object)
    }

    /// Runs a plugin's validating phase.
    pub(crate) async fn validate(mut self, plugin: &dyn Plugin) -> Result<(), Status> {
        plugin.validate(&self.attributes()).await
    }
}

/// Validates a new Pod in the namespace `new`.
pub(crate) async fn validate_pod(plugin: &dyn Plugin, pod: Value) -> Result<(), Status> {
    Write::create("", "pods", pod).validate(plugin).await
}

/// The user of a node's kubelet.
pub(crate) fn node_user(name: &str) -> UserInfo {
    UserInfo::new(format!("system:node:{name}"), &["system:nodes"])
}

/// An authorizer over the cached objects.
pub(crate) fn authorizer(store: &FakeStore) -> Authorizer {
    let reader: Arc<dyn Reader> = store.cache.clone();
    let registry = Registry::builtin();
    let node = NodeAuthorizer::new(reader.clone(), registry, policy::node_rules());
    let rbac = Arc::new(Rbac::new(reader, registry).unwrap());
    let authorizer = |name: &str, mode| NamedAuthorizer { name: name.to_owned(), mode };
    let chain = vec![authorizer("node", Mode::Node(Arc::new(node))), authorizer("rbac", Mode::Rbac(rbac.clone()))];
    Authorizer::new(chain, rbac)
}

fn unsupported<T>() -> Result<T, Status> {
    Err(Status::internal("not supported by FakeStore"))
}

#[async_trait]
impl Objects for FakeStore {
    async fn get(&self, kind: &Arc<Kind>, namespace: &str, name: &str) -> Result<Arc<Stored>, Status> {
        let found = self.store.get(kind, namespace, name);
        found.ok_or_else(|| Status::not_found(&kind.group_resource(), name))
    }

    async fn list(&self, kind: &Arc<Kind>, namespace: &str) -> Result<Vec<Arc<Stored>>, Status> {
        Ok(self.store.list(kind, Some(namespace)))
    }

    async fn wait_for_cache_sync(&self) -> Result<bool, Status> {
        self.cache_sync_calls.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::ptr_eq(&self.store, &self.cache))
    }

    async fn create(&self, _: &Context, kind: &Arc<Kind>, _: &str, object: Value) -> Result<Arc<Stored>, Status> {
        self.created.lock().push(object.clone());
        Ok(Arc::new(Codec::new(kind.clone()).build("/registry/made", &object, 1, None)))
    }

    async fn update(
        &self,
        _: &Context,
        _: &Arc<Kind>,
        _: &str,
        _: &str,
        _: &str,
        _: &mut (dyn for<'v> FnMut(&'v mut Value) -> Result<(), Status> + Send),
    ) -> Result<Arc<Stored>, Status> {
        unsupported()
    }

    async fn delete(&self, _: &Context, _: &Arc<Kind>, _: &str, _: &str, _: &Value) -> Result<Value, Status> {
        unsupported()
    }

    fn reader(&self) -> &dyn Reader {
        &*self.cache
    }
}
