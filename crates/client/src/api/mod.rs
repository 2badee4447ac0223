//! The verbs on the objects of one resource.

mod raw;

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::raw::{RawApi, to_bytes};
use crate::client::Client;
use crate::decode::{decode, decode_name};
use crate::error::Error;
use crate::object::{ApiResource, DynObject, MetaObject, Object, TypedResource};
use crate::params::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use crate::transport::WatchStream;

impl Client {
    /// The API of a kind, across the cluster.
    #[must_use]
    pub fn api<K: TypedResource>(&self) -> Api<K> {
        Api::new(self.clone(), K::resource(), String::new())
    }

    /// The API of a kind in one namespace.
    #[must_use]
    pub fn namespaced<K: TypedResource>(&self, namespace: impl Into<String>) -> Api<K> {
        Api::new(self.clone(), K::resource(), namespace.into())
    }

    /// The API of a resource known at run time. An empty namespace means the whole cluster.
    #[must_use]
    pub fn dynamic(&self, resource: &ApiResource, namespace: &str) -> Api<DynObject> {
        Api::new(self.clone(), resource.clone(), namespace.to_owned())
    }

    /// Like [`Self::dynamic`], for metadata only.
    #[must_use]
    pub fn metadata(&self, resource: &ApiResource, namespace: &str) -> Api<MetaObject> {
        Api::new(self.clone(), resource.clone(), namespace.to_owned())
    }
}

/// An [`Api`] for a resource that is known only at run time.
pub type DynApi = Api<DynObject>;

/// The result of a list request.
#[derive(Debug, Clone)]
pub struct List<K> {
    /// The objects.
    pub items: Vec<K>,
    /// The revision of the list.
    pub revision: i64,
    /// The token for the next page, if the list was limited.
    pub continue_token: Option<String>,
}

/// The verbs of one resource, in one namespace or across the cluster.
#[derive(Debug)]
pub struct Api<K> {
    raw: Arc<RawApi>,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        Self { raw: self.raw.clone(), kind: PhantomData }
    }
}

impl<K: Object> Api<K> {
    pub(crate) fn new(client: Client, resource: ApiResource, namespace: String) -> Self {
        Self { raw: Arc::new(RawApi { client, resource, namespace }), kind: PhantomData }
    }

    fn decode<T: DeserializeOwned>(&self, response: Result<Bytes, Error>) -> Result<T, Error> {
        decode(&self.raw.resource.kind, &response?)
    }

    /// Reads an object.
    ///
    /// # Errors
    /// It does not exist, or the request failed.
    pub async fn get(&self, name: &str) -> Result<K, Error> {
        self.decode(self.raw.get(name, "").await)
    }

    /// Reads an object, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// The request failed.
    pub async fn get_opt(&self, name: &str) -> Result<Option<K>, Error> {
        match self.get(name).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists the selected objects.
    ///
    /// # Errors
    /// The request failed.
    pub async fn list(&self, params: &ListParams) -> Result<List<K>, Error> {
        let list = self.raw.list(params).await?;
        let mut items = Vec::with_capacity(list.items.len());
        for item in &list.items {
            items.push(decode(&self.raw.resource.kind, &item.object)?);
        }
        let continue_token = Some(list.continue_token).filter(|t| !t.is_empty());
        Ok(List { items, revision: list.revision, continue_token })
    }

    /// Watches the selected objects after a revision.
    pub(crate) async fn watch(&self, params: &ListParams, revision: i64) -> Result<WatchStream, Error> {
        self.raw.watch(params, revision).await
    }

    /// Creates an object. One without a name needs `generateName`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn create(&self, params: &PostParams, object: &K) -> Result<K, Error> {
        self.decode(self.raw.create(params, to_bytes(object)?).await)
    }

    /// Creates an object with a unique name that this worker chose, and retries until it gets a response, so that a
    /// lost response creates no duplicate. After a server error, which may persist, it checks whether the object was
    /// created. Mutating admission does not see a name that was generated from the object's `generateName`, and may
    /// choose another.
    ///
    /// # Errors
    /// The request was rejected, or the server failed and created nothing.
    pub async fn create_with_retry(&self, object: &K) -> Result<K, Error> {
        self.decode(self.raw.create_with_retry(name_of(object), to_bytes(object)?, false).await)
    }

    /// Like [`Self::create_with_retry`], for the JSON of an object with this name. Returns only the created name.
    ///
    /// # Errors
    /// As for [`Self::create_with_retry`].
    pub async fn create_encoded_with_retry(&self, name: &str, json: Bytes) -> Result<String, Error> {
        let created = self.raw.create_with_retry(name, json, true).await?;
        Ok(decode_name(&created).unwrap_or_else(|| name.to_owned()))
    }

    /// Replaces an object. If it has a resourceVersion, the update is conditional on it.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn update(&self, params: &PostParams, object: &K) -> Result<K, Error> {
        self.decode(self.raw.update(name_of(object), "", params, to_bytes(object)?).await)
    }

    /// Replaces an object's status.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn update_status(&self, params: &PostParams, object: &K) -> Result<K, Error> {
        self.decode(self.raw.update(name_of(object), "status", params, to_bytes(object)?).await)
    }

    /// Patches an object.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch(&self, name: &str, params: &PatchParams, patch: &Patch) -> Result<K, Error> {
        self.decode(self.raw.patch(name, "", params, patch).await)
    }

    /// Patches an object's status.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch_status(&self, name: &str, params: &PatchParams, patch: &Patch) -> Result<K, Error> {
        self.decode(self.raw.patch(name, "status", params, patch).await)
    }

    /// Deletes an object. Returns it if the server does: its current state if it is terminating, or else its last one.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete(&self, name: &str, params: &DeleteParams) -> Result<Option<K>, Error> {
        self.raw.delete(name, params).await?.map(|body| self.decode(Ok(body))).transpose()
    }

    /// Deletes the selected objects.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete_collection(&self, params: &DeleteParams, selection: &ListParams) -> Result<(), Error> {
        self.raw.delete_collection(params, selection).await.map(drop)
    }

    /// Reads a subresource, such as `scale`.
    ///
    /// # Errors
    /// The request failed.
    pub async fn get_subresource(&self, name: &str, subresource: &str) -> Result<Value, Error> {
        self.decode(self.raw.get(name, subresource).await)
    }

    /// Creates a subresource, such as a binding, an eviction or a token.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn create_subresource(&self, name: &str, subresource: &str, body: &Value) -> Result<Value, Error> {
        self.decode(self.raw.write_subresource("create", name, subresource, body).await)
    }

    /// Replaces a subresource other than status, such as `finalize`, `scale` or `approval`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn update_subresource(&self, name: &str, subresource: &str, body: &Value) -> Result<Value, Error> {
        self.decode(self.raw.write_subresource("update", name, subresource, body).await)
    }
}

fn name_of(object: &impl Object) -> &str {
    object.meta().name.as_deref().unwrap_or_default()
}
