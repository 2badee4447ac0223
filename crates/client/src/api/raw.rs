//! The verbs on encoded objects. They are compiled once, and [`Api`](super::Api) adds only encoding and decoding.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde_json::Value;
use trireme_service::backoff::Backoff;

use crate::client::Client;
use crate::context::{self, Effect, Write};
use crate::decode::decode;
use crate::error::Error;
use crate::key::ObjectKey;
use crate::object::{ApiResource, MetaObject, Object as _};
use crate::params::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use crate::transport::{ListResponse, Request, WatchStream};

type Call<'a, T = Bytes> = BoxFuture<'a, Result<T, Error>>;

/// The options of a create whose name this client has chosen. If the name was generated from the object's
/// `generateName`, Trireme's API server hides it from mutating admission. Other servers ignore the option.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CreateOptions {
    generated_name: bool,
}

const GENERATED_NAME: CreateOptions = CreateOptions { generated_name: true };

#[derive(Debug)]
pub(super) struct RawApi {
    pub(super) client: Client,
    pub(super) resource: ApiResource,
    pub(super) namespace: String,
}

impl RawApi {
    fn request(&self, verb: &'static str, name: &str, subresource: &str) -> Request {
        let mut request = Request::new(verb, &self.resource, &self.namespace, name);
        subresource.clone_into(&mut request.subresource);
        request
    }

    /// Sends the request that `build` returns.
    fn send(&self, build: impl FnOnce() -> Result<Request, Error>) -> Call<'_> {
        let request = build();
        Box::pin(async move { Ok(self.client.request(request?).await?.body) })
    }

    pub(super) fn get(&self, name: &str, subresource: &str) -> Call<'_> {
        self.send(|| Ok(self.request("get", name, subresource)))
    }

    pub(super) fn list<'a>(&'a self, params: &'a ListParams) -> Call<'a, ListResponse> {
        Box::pin(async {
            self.client.list(&Request { options: options(params)?, ..self.request("list", "", "") }).await
        })
    }

    pub(super) async fn watch(&self, params: &ListParams, revision: i64) -> Result<WatchStream, Error> {
        let mut options = options(params)?;
        options["resourceVersion"] = revision.to_string().into();
        self.client.watch(&Request { options, ..self.request("watch", "", "") }).await
    }

    pub(super) fn create(&self, params: &PostParams, object: Bytes) -> Call<'_> {
        self.write(self.request("create", "", ""), params, object)
    }

    pub(super) fn update(&self, name: &str, subresource: &str, params: &PostParams, object: Bytes) -> Call<'_> {
        self.write(self.request("update", name, subresource), params, object)
    }

    fn write(&self, request: Request, params: &impl Serialize, object: Bytes) -> Call<'_> {
        let complete = || Ok(Request { options: options(params)?, body: self.with_kind(object)?, ..request });
        self.send(complete)
    }

    pub(super) fn create_with_retry<'a>(&'a self, name: &'a str, object: Bytes, metadata_only: bool) -> Call<'a> {
        Box::pin(async move {
            let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
            let mut maybe_created = false;
            loop {
                let request = Request { metadata_only, ..self.request("create", "", "") };
                let error = match self.write(request, &GENERATED_NAME, object.clone()).await {
                    Err(error) if error.is_outcome_unknown() || maybe_created && error.is_already_exists() => error,
                    result => return result,
                };

                if !error.has_no_response() {
                    match self.find_created(existing_name(&error).unwrap_or(name)).await {
                        Ok(Some(created)) => return Ok(created),
                        // A write that timed out may have committed under a name that admission chose. Only the
                        // response to another request reveals that name.
                        Ok(None) if !maybe_created && error.code() != Some(500) => {}
                        Ok(None) => return Err(error),
                        Err(list_error) if !list_error.is_outcome_unknown() => return Err(error),
                        Err(_) => {}
                    }
                }

                maybe_created = true;
                tokio::time::sleep(backoff.next_delay()).await;
            }
        })
    }

    /// Finds the created object by listing, since upstream's roles allow controllers to list what they create but not
    /// always to get it.
    async fn find_created(&self, name: &str) -> Result<Option<Bytes>, Error> {
        for item in self.list(&ListParams::default().fields(format!("metadata.name={name}"))).await?.items {
            let found: MetaObject = decode(&self.resource.kind, &item.object)?;
            if found.metadata.name.as_deref() == Some(name) {
                let (resource, effect) = (self.resource.clone(), Effect::Revision(found.revision()));
                context::record_write(Write { resource, key: ObjectKey::new(&self.namespace, name), effect });
                return Ok(Some(item.object));
            }
        }
        Ok(None)
    }

    pub(super) fn patch(&self, name: &str, subresource: &str, params: &PatchParams, patch: &Patch) -> Call<'_> {
        self.send(|| {
            let (options, content_type, body) = (options(params)?, patch.content_type(), to_bytes(patch.value())?);
            Ok(Request { options, content_type, body, ..self.request("patch", name, subresource) })
        })
    }

    /// Returns the object, unless the server responded with a Status.
    pub(super) fn delete<'a>(&'a self, name: &'a str, params: &'a DeleteParams) -> Call<'a, Option<Bytes>> {
        Box::pin(async {
            let params = options(params)?;
            let options = if params.as_object().is_some_and(serde_json::Map::is_empty) { Value::Null } else { params };
            let response = self.client.request(Request { options, ..self.request("delete", name, "") }).await?;
            let body: Value = decode("deleted object", &response.body)?;
            Ok((body.get("kind").and_then(Value::as_str) != Some("Status")).then_some(response.body))
        })
    }

    pub(super) fn delete_collection(&self, params: &DeleteParams, selection: &ListParams) -> Call<'_> {
        let request = self.request("deletecollection", "", "");
        self.send(|| Ok(Request { options: options(selection)?, body: to_bytes(params)?, ..request }))
    }

    pub(super) fn write_subresource(
        &self,
        verb: &'static str,
        name: &str,
        subresource: &str,
        body: &Value,
    ) -> Call<'_> {
        self.send(|| Ok(Request { body: to_bytes(body)?, ..self.request(verb, name, subresource) }))
    }

    /// Adds `apiVersion` and `kind`, which dynamic and metadata-only list items may lack.
    fn with_kind(&self, object: Bytes) -> Result<Bytes, Error> {
        let prefix = format!(r#"{{"apiVersion":"{}","kind":"{}""#, self.resource.api_version(), self.resource.kind);
        if object.starts_with(prefix.as_bytes()) {
            return Ok(object);
        }
        let mut value: Value = decode(&self.resource.kind, &object)?;
        if let Some(fields) = value.as_object_mut() {
            fields.entry("apiVersion").or_insert_with(|| self.resource.api_version().into());
            fields.entry("kind").or_insert_with(|| self.resource.kind.clone().into());
        }
        to_bytes(&value)
    }
}

/// The name in an AlreadyExists error. It differs from the request's if admission has renamed the object.
fn existing_name(error: &Error) -> Option<&str> {
    let name = error.status()?.details.as_ref()?.name.as_str();
    if error.is_already_exists() && !name.is_empty() { Some(name) } else { None }
}

fn options(params: &impl Serialize) -> Result<Value, Error> {
    serde_json::to_value(params).map_err(|e| Error::encode("options", e))
}

pub(super) fn to_bytes(value: &impl Serialize) -> Result<Bytes, Error> {
    trireme_codecs::encode(value).map(Bytes::from).map_err(|e| Error::encode("body", e))
}
