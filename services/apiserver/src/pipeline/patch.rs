//! Patches: JSON, merge and strategic merge.

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::{Empties, Kind};
use trireme_machinery::codec::StrictError;
use trireme_machinery::codec::{self, Format};
use trireme_machinery::field;
use trireme_machinery::go;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::patch;
use trireme_machinery::path::Path;
use trireme_machinery::status::{Details, Reason, Status};
use trireme_machinery::tree;

use super::apply;
use super::update::Change;
use crate::input::options::{FieldValidation, WriteOptions, media_type};
use crate::input::text::{self, OrderedJson};
use crate::input::{decode, limits};
use crate::types::{Context, Request};

const STRATEGIC: &str = "application/strategic-merge-patch+json";
/// The accepted content types of patches.
const ACCEPTED_MEDIA_TYPES: [&str; 4] =
    ["application/json-patch+json", "application/merge-patch+json", STRATEGIC, apply::APPLY_MEDIA_TYPE];

enum PatchType {
    Json(patch::json::Patch),
    Merge,
    Strategic,
}

/// A patch of one request.
pub(crate) struct Patch<'a> {
    context: &'a Context,
    kind: &'a Kind,
    patch_type: PatchType,
    body: Value,
    /// The original body. The patched object in error messages follows its field order.
    text: Bytes,
    /// Whether the parser truncated the body because it is nested too deeply.
    too_deep: bool,
    /// The strict decoding errors of the patch itself.
    strict_errors: Vec<String>,
    /// The top-level fields that are taken from the old object as they are.
    trusted: Vec<&'static str>,
    pub(crate) options: WriteOptions,
}

// === impl Patch ===

impl<'a> Patch<'a> {
    /// Reads the patch in a request's body.
    pub(crate) fn read(context: &'a Context, kind: &'a Kind, request: &Request) -> Result<Self, Status> {
        let patch_type = media_type(&request.content_type);
        if !ACCEPTED_MEDIA_TYPES.contains(&patch_type) {
            return Err(unsupported_patch_type());
        }
        let options = WriteOptions::read(request, "PatchOptions")?;
        let parsed =
            codec::parse(Format::Json, &request.body).map_err(|_| Status::bad_request("invalid JSON patch"))?;
        let mut strict_errors = codec::messages(&parsed.duplicates);
        let patch_type = match patch_type {
            "application/json-patch+json" => {
                let decoded = patch::json::Patch::decode(&parsed.value).map_err(|error| patch::status(&error))?;
                let errors = text::sort_errors(&request.body, parsed.duplicates, decoded.strict_errors.clone());
                strict_errors = errors.iter().map(|error| format!("json patch {error}")).collect();
                PatchType::Json(decoded)
            }
            "application/merge-patch+json" => PatchType::Merge,
            _ => PatchType::Strategic,
        };
        Ok(Self {
            context,
            kind,
            patch_type,
            body: parsed.value,
            text: request.body.clone(),
            too_deep: parsed.too_deep,
            strict_errors,
            trusted: Vec::new(),
            options,
        })
    }

    /// Declares that the old object is as it was stored, and so is decoded and defaulted. That work is then not repeated
    /// for a spec or a status that the patch leaves alone.
    pub(crate) fn trust_stored_fields(&mut self) {
        // A JSON patch is no object, and a directive such as `$retainKeys` affects fields that it does not name.
        let Some(members) = self.body.as_object() else { return };
        if !members.keys().any(|name| name.starts_with('$')) {
            self.trusted = ["spec", "status"].into_iter().filter(|name| !members.contains_key(*name)).collect();
        }
    }

    fn apply_raw(&self, old: &Value) -> Result<Value, Status> {
        let patched = match &self.patch_type {
            PatchType::Json(patch) => patch.apply(old),
            PatchType::Merge => patch::merge::apply(old, &self.body),
            PatchType::Strategic => patch::strategic::apply(old, &self.body, &self.kind.schema, self.kind.ty),
        };
        patched.map_err(|error| patch::status(&error))
    }

    /// Applies the patch to `old`, and returns the result decoded and defaulted.
    fn apply_and_decode(&self, old: &Value) -> Result<Value, Status> {
        let is_strategic = matches!(self.patch_type, PatchType::Strategic);

        let mut patched = self.apply_raw(old)?;
        limits::validate_size(&patched, Some(old))?;

        // A patch must not change the object's type. Upstream applies a strategic merge patch to a typed object, which
        // has no `kind` or `apiVersion`, so that patch's values for them are ignored instead of rejected.
        if is_strategic {
            trireme_machinery::meta::set_gvk(&mut patched, &self.kind.gvk());
        }
        if let (Some(kind), Some(api_version)) = (patched["kind"].as_str(), patched["apiVersion"].as_str())
            && (kind != self.kind.kind || api_version != self.kind.api_version())
        {
            let reason = decode::wrong_type_message(self.kind, api_version, kind, "pkg/runtime/scheme.go:111");
            return Err(self.invalid_patch(old, &reason, || self.recompute(old)));
        }

        // Decoding drops empty values, so those with a meaning are noted first.
        decode::preserve_managed_fields_reset(self.kind, &mut patched);
        let empty_fields = Empties::of(self.kind, &patched);

        let trusted: Vec<_> = self.trusted.iter().map(|name| (*name, tree::remove(&mut patched, &[name]))).collect();
        let decode = if is_strategic { Kind::decode_merged } else { Kind::decode };
        let decoded = decode(self.kind, patched, self.options.validation.strictness());
        let decoded = decoded.map_err(|error| self.invalid_patch(old, &error.to_string(), || self.recompute(old)))?;
        let (mut object, unknown_fields) = decode::with_type_meta(self.kind, decoded);
        for (name, value) in trusted {
            if let Some(value) = value {
                object[name] = value;
            }
        }

        // The parser has cut off what was nested too deeply. That matters only if decoding has kept that field.
        if self.too_deep && decode::is_truncated(&object) {
            return Err(self.invalid_patch(old, decode::TOO_DEEP, || Value::Null));
        }

        self.report_strict_errors(old, unknown_fields)?;
        decode::apply_defaults_except(self.context, self.kind, &mut object, empty_fields, &self.trusted);
        Ok(object)
    }

    /// Rejects duplicate and unknown fields, or warns about them, as the `fieldValidation` parameter specifies.
    fn report_strict_errors(&self, old: &Value, unknown_fields: Vec<StrictError>) -> Result<(), Status> {
        let unknown_fields = self.sort_unknown_fields(old, unknown_fields);
        let strict_errors: Vec<String> =
            self.strict_errors.iter().cloned().chain(codec::messages(&unknown_fields)).collect();

        match self.options.validation {
            FieldValidation::Strict if !strict_errors.is_empty() => {
                return Err(self.invalid_patch(old, &codec::strict_error(&strict_errors), || self.recompute(old)));
            }
            FieldValidation::Warn => strict_errors.into_iter().for_each(|text| self.context.warn(text)),
            FieldValidation::Strict | FieldValidation::Ignore => {}
        }
        Ok(())
    }

    /// Recomputes the patched object for an error message, so that successful patches need not keep a copy.
    fn recompute(&self, old: &Value) -> Value {
        self.apply_raw(old).unwrap_or_default()
    }

    /// The error for an invalid result of patching `old`. The message shows `patched` if upstream's text cannot be
    /// reproduced.
    fn invalid_patch(&self, old: &Value, reason: &str, patched: impl FnOnce() -> Value) -> Status {
        let rendered = match self.patch_type {
            PatchType::Strategic => go::sprint(&self.body),
            PatchType::Json(_) | PatchType::Merge => {
                self.render(old).map_or_else(|| go::json(&patched()), |text| text.to_json())
            }
        };
        let error = field::invalid(&Path::new("patch"), &rendered, reason);
        Status::invalid(&GroupVersionKind::default(), "", vec![error])
    }

    /// The patched object as upstream would serialize it.
    fn render(&self, old: &Value) -> Option<OrderedJson> {
        let patch = OrderedJson::parse(&self.text)?;
        let old = OrderedJson::from_value(old, &self.kind.schema, Some(self.kind.ty));
        if matches!(self.patch_type, PatchType::Merge) { Some(old.merged(patch)) } else { old.patched(&patch) }
    }

    /// Sorts unknown fields into the order in which upstream reports them.
    fn sort_unknown_fields(&self, old: &Value, mut unknown: Vec<StrictError>) -> Vec<StrictError> {
        if unknown.len() < 2 {
            return unknown;
        }
        match self.patch_type {
            // The object is patched as a map, whose fields are reported in sorted order.
            PatchType::Strategic => {
                unknown.sort_by(|a, b| a.path().cmp(&b.path()));
                unknown
            }
            PatchType::Json(_) | PatchType::Merge => match self.render(old) {
                Some(text) => text.sort_errors(Vec::new(), unknown),
                None => unknown,
            },
        }
    }
}

/// A custom resource has no merge keys, so neither it nor its subresources take a strategic merge patch.
pub(super) fn check_patch_type(kind: &Kind, request: &Request) -> Result<(), Status> {
    let accepted = ACCEPTED_MEDIA_TYPES.into_iter().filter(|accepted_type| *accepted_type != STRATEGIC);
    if kind.custom.is_none() || accepted.clone().any(|accepted_type| accepted_type == media_type(&request.content_type))
    {
        return Ok(());
    }
    Err(Status::unsupported_media_type(accepted))
}

/// 415, with the message of upstream's router, which checks the patch type before the body is read.
fn unsupported_patch_type() -> Status {
    Status::failure(415, Reason::UnsupportedMediaType, "415: Unsupported Media Type").with_details(Details::default())
}

/// The patch of a request, applied to `old`, an object of `kind`.
pub(crate) fn apply_patch(context: &Context, kind: &Kind, request: &Request, old: &Value) -> Result<Value, Status> {
    Patch::read(context, kind, request)?.apply_and_decode(old)
}

#[async_trait]
impl Change for Patch<'_> {
    async fn apply(&mut self, old: Option<&Value>) -> Result<Value, Status> {
        self.apply_and_decode(old.ok_or_else(|| Status::internal("patch without an existing object"))?)
    }

    fn ignores_managed_fields(&self) -> bool {
        // A JSON patch can test or copy any part. The name also occurs in the directives of a strategic merge patch.
        let mut metadata = self.body["metadata"].as_object().into_iter().flatten();
        !matches!(self.patch_type, PatchType::Json(_)) && metadata.all(|(name, _)| !name.contains("managedFields"))
    }

    fn untouched_fields(&self) -> &[&'static str] {
        &self.trusted
    }

    fn can_create(&self, _kind: &Kind) -> bool {
        false
    }
}
