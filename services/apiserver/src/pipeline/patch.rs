//! Patches: JSON, merge and strategic merge.

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::{Empties, Kind};
use trireme_machinery::codec::{self, Format};
use trireme_machinery::field;
use trireme_machinery::go;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::patch;
use trireme_machinery::path::Path;
use trireme_machinery::status::{Details, Reason, Status};

use super::apply;
use super::update::Change;
use crate::contract::{Context, Request};
use crate::input::options::{Validation, WriteOptions, media_type};
use crate::input::text::{self, Text};
use crate::input::{decode, extent};

const STRATEGIC: &str = "application/strategic-merge-patch+json";
/// The accepted content types of patches.
const ACCEPTED: [&str; 4] = ["application/json-patch+json", "application/merge-patch+json", STRATEGIC, apply::FORM];

/// The prefix of errors about a JSON patch's operations.
const OPERATIONS: &str = "json patch ";

enum Form {
    Json(patch::json::Patch),
    Merge,
    Strategic,
}

/// A patch of one request.
pub(crate) struct Patch<'a> {
    context: &'a Context,
    kind: &'a Kind,
    form: Form,
    body: Value,
    /// The original body. The patched object in error messages follows its field order.
    text: Bytes,
    /// Whether the body is nested more deeply than was retained in parsing.
    too_deep: bool,
    /// The strict decoding errors of the patch itself.
    strict_errors: Vec<String>,
    pub(crate) options: WriteOptions,
}

// === impl Patch ===

impl<'a> Patch<'a> {
    /// Reads the patch in a request's body.
    pub(crate) fn read(context: &'a Context, kind: &'a Kind, request: &Request) -> Result<Self, Status> {
        let form = media_type(&request.content_type);
        if !ACCEPTED.contains(&form) {
            return Err(unknown_form());
        }
        let options = WriteOptions::read(request, "PatchOptions")?;
        let parsed =
            codec::parse(Format::Json, &request.body).map_err(|_| Status::bad_request("invalid JSON patch"))?;
        let mut strict_errors = parsed.duplicates;
        let form = match form {
            "application/json-patch+json" => {
                let decoded = patch::json::Patch::decode(&parsed.value).map_err(|error| patch::status(&error))?;
                let unknown = decoded.complaints.iter().map(|text| text.trim_start_matches(OPERATIONS).to_owned());
                strict_errors = text::in_order(&request.body, strict_errors, unknown.collect());
                strict_errors.iter_mut().for_each(|complaint| complaint.insert_str(0, OPERATIONS));
                Form::Json(decoded)
            }
            "application/merge-patch+json" => Form::Merge,
            _ => Form::Strategic,
        };
        Ok(Self {
            context,
            kind,
            form,
            body: parsed.value,
            text: request.body.clone(),
            too_deep: parsed.too_deep,
            strict_errors,
            options,
        })
    }

    fn patched(&self, old: &Value) -> Result<Value, Status> {
        let patched = match &self.form {
            Form::Json(patch) => patch.apply(old),
            Form::Merge => patch::merge::apply(old, &self.body),
            Form::Strategic => patch::strategic::apply(old, &self.body, &self.kind.schema, self.kind.ty),
        };
        patched.map_err(|error| patch::status(&error))
    }

    /// The patched object, decoded and defaulted.
    fn applied(&self, old: &Value) -> Result<Value, Status> {
        let mut patched = self.patched(old)?;
        extent::check(&patched, Some(old))?;
        if matches!(self.form, Form::Strategic) {
            // Such a patch applies to the object's fields, which do not include its kind.
            trireme_machinery::meta::set_gvk(&mut patched, &self.kind.gvk());
        }
        if let (Some(kind), Some(api_version)) = (patched["kind"].as_str(), patched["apiVersion"].as_str())
            && (kind != self.kind.kind || api_version != self.kind.api_version())
        {
            let reason = decode::wrong_type(self.kind, api_version, kind, "pkg/runtime/scheme.go:111");
            return Err(self.rejected(old, &reason, || self.again(old)));
        }
        decode::keep_reset(self.kind, &mut patched);
        let empties = Empties::of(self.kind, &patched);
        let decode = if matches!(self.form, Form::Strategic) { decode::restore } else { decode::decode };
        let (mut value, unknown) = match decode(self.kind, patched, self.options.validation.strictness()) {
            Ok(decoded) => decoded,
            Err(status) => {
                let start = format!(
                    "{} in version \"{}\" cannot be handled as a {}: ",
                    self.kind.kind, self.kind.version, self.kind.kind
                );
                let reason = status.message.strip_prefix(&start).unwrap_or(&status.message);
                return Err(self.rejected(old, reason, || self.again(old)));
            }
        };
        if self.too_deep && decode::is_cut_off(&value) {
            return Err(self.rejected(old, decode::TOO_DEEP, || Value::Null));
        }
        let unknown = self.in_order(old, unknown);
        let strict_errors: Vec<String> = self.strict_errors.iter().cloned().chain(unknown).collect();
        match self.options.validation {
            Validation::Strict if !strict_errors.is_empty() => {
                return Err(self.rejected(old, &codec::strict_error(&strict_errors), || self.again(old)));
            }
            Validation::Warn => strict_errors.into_iter().for_each(|text| self.context.warn(text)),
            Validation::Strict | Validation::Ignore => {}
        }
        decode::complete(self.context, self.kind, &mut value, empties);
        Ok(value)
    }

    /// Recomputes the patched object for an error message, so that successful patches need not keep a copy.
    fn again(&self, old: &Value) -> Value {
        self.patched(old).unwrap_or_default()
    }

    /// The error for an invalid result of patching `old`. The message shows `patched` if upstream's text cannot be
    /// reproduced.
    fn rejected(&self, old: &Value, reason: &str, patched: impl FnOnce() -> Value) -> Status {
        let rendered = match self.form {
            Form::Strategic => go::sprint(&self.body),
            Form::Json(_) | Form::Merge => self.render(old).map_or_else(|| go::json(&patched()), |text| text.json()),
        };
        let error = field::invalid(&Path::new("patch"), &rendered, reason);
        Status::invalid(&GroupVersionKind::default(), "", vec![error])
    }

    /// The patched object as upstream would serialize it.
    fn render(&self, old: &Value) -> Option<Text> {
        let patch = Text::read(&self.text)?;
        let old = Text::of(old, &self.kind.schema, Some(self.kind.ty));
        if matches!(self.form, Form::Merge) { Some(old.merged(patch)) } else { old.patched(&patch) }
    }

    /// Sorts unknown fields into the order in which upstream reports them.
    fn in_order(&self, old: &Value, mut unknown: Vec<String>) -> Vec<String> {
        if unknown.len() < 2 {
            return unknown;
        }
        match self.form {
            // The object is patched as a map, whose fields are reported in sorted order.
            Form::Strategic => {
                unknown.sort();
                unknown
            }
            Form::Json(_) | Form::Merge => match self.render(old) {
                Some(text) => text.in_order(Vec::new(), unknown),
                None => unknown,
            },
        }
    }
}

/// A custom resource has no merge keys, so neither it nor its subresources take a strategic merge patch.
pub(super) fn check_form(kind: &Kind, request: &Request) -> Result<(), Status> {
    let accepted = ACCEPTED.into_iter().filter(|form| *form != STRATEGIC);
    if kind.custom.is_none() || accepted.clone().any(|form| form == media_type(&request.content_type)) {
        return Ok(());
    }
    Err(Status::unsupported_media_type(accepted))
}

/// 415, worded as by upstream's router, which checks the patch type before the body is read.
fn unknown_form() -> Status {
    Status::failure(415, Reason::UnsupportedMediaType, "415: Unsupported Media Type").with_details(Details::default())
}

/// The patch of a request, applied to `old`, an object of `kind`.
pub fn apply_patch(context: &Context, kind: &Kind, request: &Request, old: &Value) -> Result<Value, Status> {
    Patch::read(context, kind, request)?.applied(old)
}

#[async_trait]
impl Change for Patch<'_> {
    async fn apply(&mut self, old: Option<&Value>) -> Result<Value, Status> {
        self.applied(old.ok_or_else(|| Status::internal("patch without an existing object"))?)
    }

    fn creates(&self, _kind: &Kind) -> bool {
        false
    }
}
