//! Server-side apply.

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::custom::canonicalize_numbers;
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
use crate::input::options::{FieldValidation, WriteOptions};
use crate::input::{decode, limits};
use crate::types::{Context, Request};

/// The content type of an apply request.
pub(crate) const APPLY_MEDIA_TYPE: &str = "application/apply-patch+yaml";

/// The configuration that a request applies.
pub(crate) struct ApplyConfiguration<'a> {
    engine: &'a Engine,
    context: &'a Context,
    target: &'a Target,
    subresource: &'a str,
    pub(super) desired: Value,
    /// Fields that appear twice in the body.
    duplicates: Vec<String>,
    pub(crate) options: WriteOptions,
}

// === impl ApplyConfiguration ===

impl<'a> ApplyConfiguration<'a> {
    /// Reads the configuration in a request's body.
    pub(crate) fn read(
        engine: &'a Engine,
        context: &'a Context,
        target: &'a Target,
        request: &'a Request,
    ) -> Result<Self, Status> {
        let options = WriteOptions { is_apply: true, ..WriteOptions::read(request, "PatchOptions")? };
        let mut parsed = codec::parse(Format::Yaml, &request.body)
            .map_err(|error| Status::bad_request(format!("error encoding patch: {error}")))?;
        if parsed.too_deep {
            return Err(decode::too_deep_error());
        }
        limits::validate_size(&parsed.value, None)?;

        // `1.0` is stored as `1`. The merge would take the difference for a change, and report a conflict.
        canonicalize_numbers(&mut parsed.value);

        let subresource = &request.info.subresource;
        Ok(Self {
            engine,
            context,
            target,
            subresource,
            desired: parsed.value,
            duplicates: codec::messages(&parsed.duplicates),
            options,
        })
    }

    /// Rejects the fields that appear twice in the body, or warns about them, as the `fieldValidation` parameter specifies.
    fn report_duplicates(&self) -> Result<(), Status> {
        match self.options.validation {
            FieldValidation::Strict if !self.duplicates.is_empty() => {
                let reason = self.duplicates.join(", ");
                let reason = format!("error strict decoding patch: error converting YAML to JSON: {reason}");
                return Err(Status::bad_request(reason));
            }
            FieldValidation::Warn => self.duplicates.iter().for_each(|text| self.context.warn(text.clone())),
            FieldValidation::Strict | FieldValidation::Ignore => {}
        }
        Ok(())
    }

    /// Checks that the configuration has the target's kind and no managed fields.
    fn check(&self, kind: &Kind) -> Result<(), Status> {
        let gvk = GroupVersionKind::from_api_version(
            self.desired["apiVersion"].as_str().unwrap_or_default(),
            self.desired["kind"].as_str().unwrap_or_default(),
        );
        if gvk != kind.gvk() {
            return Err(Status::bad_request(format!("invalid object type: {gvk}")));
        }
        if self.desired["metadata"]["managedFields"].is_array() {
            return Err(Status::bad_request("metadata.managedFields must be nil"));
        }
        Ok(())
    }
}

#[async_trait]
impl Change for ApplyConfiguration<'_> {
    /// Merges the applied configuration into the live object, and returns the result decoded and defaulted.
    async fn apply(&mut self, old: Option<&Value>) -> Result<Value, Status> {
        let Self { engine, context, subresource, .. } = *self;
        let kind = &self.target.kind;
        self.check(kind)?;

        // An apply that creates its object is merged into an empty one. The merge fails if it would change a field
        // that another manager owns, unless it is forced.
        let empty = zero::zero(&kind.schema, kind.ty);
        let live = old.unwrap_or(&empty);
        let manager = FieldManager { engine, context, kind, subresource, options: &self.options };
        let merged = manager.apply(live, &self.desired).await?;

        self.report_duplicates()?;

        // A configuration with a uid is meant for one particular object, and must not create another.
        let uid = meta::uid(&self.desired);
        if old.is_none() && !uid.is_empty() {
            let reason =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(Status::conflict(&self.target.resource(), &self.target.name, reason));
        }

        // Decoding drops empty lists and maps, but defaulting and validation must know that they were there.
        let empty_fields = Empties::of(kind, &merged);
        let (mut object, _) = decode::decode_patched(kind, merged, Strictness::Ignore)?;
        decode::apply_defaults(context, kind, &mut object, empty_fields);
        Ok(object)
    }

    fn can_create(&self, _kind: &Kind) -> bool {
        true
    }
}
