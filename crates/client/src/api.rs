//! The verbs on the objects of one resource.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trireme_service::backoff::Backoff;

use crate::client::Client;
use crate::context::{self, Effect, Write};
use crate::decode::decode;
use crate::error::Error;
use crate::key::ObjectKey;
use crate::object::{ApiResource, DynObject, MetaObject, Object, TypedResource};
use crate::params::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use crate::transport::Request;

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
    client: Client,
    resource: ApiResource,
    namespace: String,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            resource: self.resource.clone(),
            namespace: self.namespace.clone(),
            kind: PhantomData,
        }
    }
}

impl<K: Object> Api<K> {
    pub(crate) fn new(client: Client, resource: ApiResource, namespace: String) -> Self {
        Self { client, resource, namespace, kind: PhantomData }
    }

    /// The resource.
    #[must_use]
    pub fn resource(&self) -> &ApiResource {
        &self.resource
    }

    fn request(&self, verb: &'static str, name: &str) -> Request {
        Request::new(verb, &self.resource, &self.namespace, name)
    }

    async fn send<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        let kind = self.resource.kind.clone();
        let response = self.client.request(request).await?;
        decode(&kind, &response.body)
    }

    /// Reads an object.
    ///
    /// # Errors
    /// It does not exist, or the request failed.
    pub async fn get(&self, name: &str) -> Result<K, Error> {
        self.send(self.request("get", name)).await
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
        let mut request = self.request("list", "");
        request.options = options(params)?;
        let list = self.client.list(&request).await?;
        let mut items = Vec::with_capacity(list.items.len());
        for item in &list.items {
            items.push(decode(&self.resource.kind, &item.object)?);
        }
        let continue_token = Some(list.continue_token).filter(|t| !t.is_empty());
        Ok(List { items, revision: list.revision, continue_token })
    }

    /// Creates an object. One without a name needs `generateName`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn create(&self, params: &PostParams, object: &K) -> Result<K, Error> {
        let mut request = self.request("create", "");
        request.options = options(params)?;
        request.body = self.encode(object)?;
        self.send(request).await
    }

    /// Creates an object with a unique name that this worker chose, and retries until it gets a response, so that a
    /// lost response creates no duplicate. After a server error, which may persist, it checks whether the object was
    /// created.
    ///
    /// # Errors
    /// The request was rejected, or the server failed and created nothing.
    pub async fn create_with_retry(&self, object: &K) -> Result<K, Error> {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
        let mut maybe_created = false;
        loop {
            let error = match self.create(&PostParams::default(), object).await {
                Err(error) if error.is_outcome_unknown() || maybe_created && error.is_already_exists() => error,
                result => return result,
            };
            if !error.is_unanswered() {
                match self.find_created(object).await {
                    Ok(created) => return created.ok_or(error),
                    Err(list_error) if !list_error.is_outcome_unknown() => return Err(error),
                    Err(_) => {}
                }
            }
            maybe_created = true;
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Finds the created object by listing, since upstream's roles allow controllers to list what they create but not
    /// always to get it.
    async fn find_created(&self, object: &K) -> Result<Option<K>, Error> {
        let name = object.meta().name.as_deref().unwrap_or_default();
        let found = self.list(&ListParams::default().fields(format!("metadata.name={name}"))).await?;
        let created = found.items.into_iter().find(|found| found.meta().name.as_deref() == Some(name));
        if let Some(created) = &created {
            let (resource, effect) = (self.resource.clone(), Effect::Revision(created.revision()));
            context::record_write(Write { resource, key: ObjectKey::new(&self.namespace, name), effect });
        }
        Ok(created)
    }

    /// Replaces an object. If it has a resourceVersion, the update is conditional on it.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn update(&self, params: &PostParams, object: &K) -> Result<K, Error> {
        self.put(params, object, "").await
    }

    /// Replaces an object's status.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn update_status(&self, params: &PostParams, object: &K) -> Result<K, Error> {
        self.put(params, object, "status").await
    }

    async fn put(&self, params: &PostParams, object: &K, subresource: &str) -> Result<K, Error> {
        let name = object.meta().name.clone().unwrap_or_default();
        let mut request = self.request("update", &name);
        subresource.clone_into(&mut request.subresource);
        request.options = options(params)?;
        request.body = self.encode(object)?;
        self.send(request).await
    }

    /// Patches an object.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch(&self, name: &str, params: &PatchParams, patch: &Patch) -> Result<K, Error> {
        self.patch_subresource(name, "", params, patch).await
    }

    /// Patches an object's status.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch_status(&self, name: &str, params: &PatchParams, patch: &Patch) -> Result<K, Error> {
        self.patch_subresource(name, "status", params, patch).await
    }

    /// Patches a subresource.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch_subresource(
        &self,
        name: &str,
        subresource: &str,
        params: &PatchParams,
        patch: &Patch,
    ) -> Result<K, Error> {
        let mut request = self.request("patch", name);
        subresource.clone_into(&mut request.subresource);
        request.options = options(params)?;
        request.content_type = patch.content_type();
        request.body = to_bytes(patch.value())?;
        self.send(request).await
    }

    /// Deletes an object. Returns it if the server does: its current state if it is terminating, or else its last one.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete(&self, name: &str, params: &DeleteParams) -> Result<Option<K>, Error> {
        let mut request = self.request("delete", name);
        let params = options(params)?;
        request.options = if params.as_object().is_some_and(serde_json::Map::is_empty) { Value::Null } else { params };
        let response = self.client.request(request).await?;
        let body: Value = decode("deleted object", &response.body)?;
        if body.get("kind").and_then(Value::as_str) == Some("Status") {
            return Ok(None);
        }
        decode(&self.resource.kind, &response.body).map(Some)
    }

    /// Deletes the selected objects.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete_collection(&self, params: &DeleteParams, selection: &ListParams) -> Result<(), Error> {
        let mut request = self.request("deletecollection", "");
        request.options = options(selection)?;
        request.body = to_bytes(params)?;
        self.client.request(request).await.map(drop)
    }

    /// Reads a subresource, such as `scale`.
    ///
    /// # Errors
    /// The request failed.
    pub async fn get_subresource(&self, name: &str, subresource: &str) -> Result<Value, Error> {
        let mut request = self.request("get", name);
        subresource.clone_into(&mut request.subresource);
        self.send(request).await
    }

    /// Creates a subresource, such as a binding, an eviction or a token.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn create_subresource(&self, name: &str, subresource: &str, body: &Value) -> Result<Value, Error> {
        let mut request = self.request("create", name);
        subresource.clone_into(&mut request.subresource);
        request.body = to_bytes(body)?;
        self.send(request).await
    }

    /// Replaces a subresource other than status, such as `finalize`, `scale` or `approval`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn update_subresource(&self, name: &str, subresource: &str, body: &Value) -> Result<Value, Error> {
        let mut request = self.request("update", name);
        subresource.clone_into(&mut request.subresource);
        request.body = to_bytes(body)?;
        self.send(request).await
    }

    /// Encodes the object with `apiVersion` and `kind`, which dynamic and metadata-only list items may lack.
    fn encode(&self, object: &K) -> Result<Bytes, Error> {
        let body = to_bytes(object)?;
        let prefix = format!(r#"{{"apiVersion":"{}","kind":"{}""#, self.resource.api_version(), self.resource.kind);
        if body.starts_with(prefix.as_bytes()) {
            return Ok(body);
        }
        let mut value: Value = decode(&self.resource.kind, &body)?;
        if let Some(fields) = value.as_object_mut() {
            fields.entry("apiVersion").or_insert_with(|| self.resource.api_version().into());
            fields.entry("kind").or_insert_with(|| self.resource.kind.clone().into());
        }
        to_bytes(&value)
    }
}

fn options(params: &impl Serialize) -> Result<Value, Error> {
    serde_json::to_value(params).map_err(|e| Error::encode("options", e))
}

fn to_bytes(value: &impl Serialize) -> Result<Bytes, Error> {
    trireme_codecs::encode(value).map(Bytes::from).map_err(|e| Error::encode("body", e))
}
