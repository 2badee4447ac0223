//! Implements [`Objects`] for the server's own components, bypassing the listeners and admission.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::infallible;
use trireme_machinery::meta;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;

use super::ObjectBody;
use super::delete::Deleted;
use super::engine::{Engine, Target};
use super::mutation::RunAdmission;
use super::update::{Change, Updated};
use crate::input::delete_options::DeleteOptions;
use crate::input::options::{ListOptions, WriteOptions};
use crate::types::{Context, Objects, Reader, Stored};

/// A change computed by a closure.
struct ClosureChange<'c, 'k> {
    change: &'c mut (dyn for<'v> FnMut(&'v mut Value) -> Result<(), Status> + Send),
    kind: &'k Kind,
}

#[async_trait]
impl Change for ClosureChange<'_, '_> {
    async fn apply(&mut self, old: Option<&Value>) -> Result<Value, Status> {
        let mut new = old.cloned().unwrap_or_default();
        (self.change)(&mut new)?;
        self.kind.default(&mut new);
        Ok(new)
    }
}

/// Returns the options of an internal write. With `as_apiserver`, the API server is the field manager.
fn write_options(as_apiserver: bool) -> WriteOptions {
    let field_manager = if as_apiserver { "kube-apiserver".to_owned() } else { String::new() };
    WriteOptions { field_manager, ..WriteOptions::default() }
}

#[async_trait]
impl Objects for Engine {
    async fn get(&self, kind: &Arc<Kind>, namespace: &str, name: &str) -> Result<Arc<Stored>, Status> {
        let context = Context::internal("apiserver");
        let stored = self.get_object(&context, &target_of(kind, namespace, name), None).await?;
        self.to_requested_version(kind, stored).await
    }

    async fn list(&self, kind: &Arc<Kind>, namespace: &str) -> Result<Vec<Arc<Stored>>, Status> {
        let context = Context::internal("apiserver");
        Ok(self.list_objects(&context, &target_of(kind, namespace, ""), &ListOptions::default()).await?.items)
    }

    async fn wait_for_cache_sync(&self) -> Result<bool, Status> {
        self.wait_until_cache_current(&Context::internal("apiserver")).await
    }

    async fn create(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        object: Value,
    ) -> Result<Arc<Stored>, Status> {
        let (mut object, _) =
            kind.decode(object, Strictness::Ignore).map_err(|error| kind.cannot_be_handled(&error))?;
        kind.default(&mut object);
        let target = target_of(kind, namespace, "");
        let created =
            self.create_object(context, &target, object, &write_options(context.internal), RunAdmission::No).await?;
        self.body_to_stored(kind, created)
    }

    async fn update(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        name: &str,
        subresource: &str,
        change: &mut (dyn for<'v> FnMut(&'v mut Value) -> Result<(), Status> + Send),
    ) -> Result<Arc<Stored>, Status> {
        let mut change = ClosureChange { change, kind };
        let target = target_of(kind, namespace, name);
        let options = write_options(context.internal || (subresource == "status" && kind.rules.tracks_usage));
        let Updated { object, .. } =
            self.update_object(context, &target, subresource, &mut change, &options, RunAdmission::No).await?;
        self.body_to_stored(kind, object)
    }

    async fn delete(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        name: &str,
        options: &Value,
    ) -> Result<Value, Status> {
        let options = DeleteOptions::from_value(options)?;
        let (deleted, _) =
            self.delete_object(context, &target_of(kind, namespace, name), &options, RunAdmission::No).await?;
        Ok(match deleted {
            Deleted::Object(body) => body.value(),
            Deleted::Status(status) => infallible::to_value(*status),
        })
    }

    fn reader(&self) -> &dyn Reader {
        &self.reader
    }
}

impl Engine {
    fn body_to_stored(&self, kind: &Arc<Kind>, body: ObjectBody) -> Result<Arc<Stored>, Status> {
        match body {
            ObjectBody::Stored(stored) => Ok(stored),
            ObjectBody::Value(value) => {
                let key = self.key(kind, meta::namespace(&value), meta::name(&value));
                let revision = i64::try_from(meta::revision(&value)).unwrap_or(0);
                Ok(Arc::new(self.codec(kind)?.build(&key, &value, revision, None)))
            }
        }
    }
}

fn target_of(kind: &Arc<Kind>, namespace: &str, name: &str) -> Target {
    Target { kind: kind.clone(), namespace: namespace.to_owned(), name: name.to_owned() }
}
