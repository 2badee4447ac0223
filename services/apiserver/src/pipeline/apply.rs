//! Server-side apply.

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::{Empties, Kind};
use trireme_machinery::codec::{self, Format};
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::meta;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::schema::zero;
use trireme_machinery::status::Status;

use super::engine::{Engine, Target};
use super::ownership::FieldManager;
use super::update::Change;
use crate::contract::{Context, Request};
use crate::input::options::{Validation, WriteOptions};
use crate::input::{decode, extent};

/// The content type of an apply request.
pub(crate) const FORM: &str = "application/apply-patch+yaml";

/// The configuration that a request applies.
pub(crate) struct Configuration<'a> {
    engine: &'a Engine,
    context: &'a Context,
    target: &'a Target,
    subresource: &'a str,
    wanted: Value,
    /// Fields that appear twice in the body.
    duplicates: Vec<String>,
    pub(crate) options: WriteOptions,
}

// === impl Configuration ===

impl<'a> Configuration<'a> {
    /// Reads the configuration in a request's body.
    pub(crate) fn read(
        engine: &'a Engine,
        context: &'a Context,
        target: &'a Target,
        request: &'a Request,
    ) -> Result<Self, Status> {
        let options = WriteOptions { owned: true, ..WriteOptions::read(request, "PatchOptions")? };
        let parsed = codec::parse(Format::Yaml, &request.body)
            .map_err(|error| Status::bad_request(format!("error encoding patch: {error}")))?;
        if parsed.too_deep {
            return Err(decode::too_deep());
        }
        extent::check(&parsed.value, None)?;
        let subresource = &request.info.subresource;
        Ok(Self { engine, context, target, subresource, wanted: parsed.value, duplicates: parsed.duplicates, options })
    }

    /// Checks that the configuration has the target's kind and no managed fields.
    fn check(&self, kind: &Kind) -> Result<(), Status> {
        let named = GroupVersionKind::from_api_version(
            self.wanted["apiVersion"].as_str().unwrap_or_default(),
            self.wanted["kind"].as_str().unwrap_or_default(),
        );
        if named != kind.gvk() {
            return Err(Status::bad_request(format!("invalid object type: {named}")));
        }
        if self.wanted["metadata"]["managedFields"].is_array() {
            return Err(Status::bad_request("metadata.managedFields must be nil"));
        }
        Ok(())
    }
}

#[async_trait]
impl Change for Configuration<'_> {
    async fn apply(&mut self, old: Option<&Value>) -> Result<Value, Status> {
        let kind = &self.target.kind;
        self.check(kind)?;
        let nothing = zero::zero(&kind.schema, kind.ty);
        let live = old.unwrap_or(&nothing);
        let Self { engine, context, subresource, .. } = *self;
        let manager = FieldManager { engine, context, kind, subresource, options: &self.options };
        let applied = manager.apply(live, &self.wanted).await?;
        match self.options.validation {
            Validation::Strict if !self.duplicates.is_empty() => {
                let reason = self.duplicates.join(", ");
                let reason = format!("error strict decoding patch: error converting YAML to JSON: {reason}");
                return Err(Status::bad_request(reason));
            }
            Validation::Warn => self.duplicates.iter().for_each(|text| self.context.warn(text.clone())),
            Validation::Strict | Validation::Ignore => {}
        }
        let uid = meta::uid(&self.wanted);
        if old.is_none() && !uid.is_empty() {
            let reason =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(Status::conflict(&self.target.resource(), &self.target.name, reason));
        }
        let empties = Empties::of(kind, &applied);
        let (mut value, _) = decode::restore(kind, applied, Strictness::Ignore)?;
        decode::complete(self.context, kind, &mut value, empties);
        Ok(value)
    }

    fn creates(&self, _kind: &Kind) -> bool {
        true
    }
}
