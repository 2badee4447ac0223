//! Decodes request bodies.

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::{Empties, Kind, Registry};
use trireme_machinery::codec::StrictError;
use trireme_machinery::codec::{self, Format, Parsed, protobuf};
use trireme_machinery::gvk::{GroupVersionKind, split_api_version};
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;
use trireme_machinery::{Error, go, tree};

use super::options::{FieldValidation, WriteOptions, media_type};
use super::{controller_revision, limits, text};
use crate::types::{Context, Request};

/// The accepted content types of an object body.
const ACCEPTED_MEDIA_TYPES: [&str; 3] = ["application/json", "application/yaml", PROTOBUF];
pub(crate) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Decodes and defaults the request's body as an object of `kind`. Unknown and duplicate fields are reported as
/// `fieldValidation` specifies.
pub(crate) fn body(context: &Context, kind: &Kind, request: &Request) -> Result<Value, Status> {
    let options = WriteOptions::read(request, "CreateOptions")?;
    decode_object(context, kind, request, options.validation)
}

/// Decodes the body using options that are already parsed.
pub(crate) fn decode_object(
    context: &Context,
    kind: &Kind,
    request: &Request,
    validation: FieldValidation,
) -> Result<Value, Status> {
    let parsed = parse(kind, request)?;
    check_type(kind, &parsed.value, &request.body)?;
    let Parsed { mut value, duplicates, too_deep } = parsed;
    limits::validate_size(&value, None)?;
    if request.info.verb == "update" {
        preserve_managed_fields_reset(kind, &mut value);
    }
    let empty_fields = Empties::of(kind, &value);
    let (mut value, unknown) = decode(kind, value, validation.strictness())?;
    if too_deep && is_truncated(&value) {
        return Err(codec::unrecognized(&kind.kind, &Error::Json(TOO_DEEP.to_owned()), &request.body));
    }
    let strict_errors = match body_format(&request.content_type) {
        Ok(Format::Json) => text::sort_errors(&request.body, duplicates, unknown),
        // For YAML, all duplicates are reported first, followed by the unknown fields of the converted JSON in sorted
        // order.
        _ => duplicates.into_iter().chain(unknown).collect(),
    };
    match validation {
        FieldValidation::Strict if !strict_errors.is_empty() => return Err(kind.strict_decoding_error(&strict_errors)),
        FieldValidation::Warn => strict_errors.into_iter().for_each(|error| context.warn(error.to_string())),
        FieldValidation::Strict | FieldValidation::Ignore => {}
    }
    apply_defaults(context, kind, &mut value, empty_fields);
    if let Some(data) = controller_revision::extract(kind, &request.body) {
        context.record_raw_data(data);
    }
    context.record_object(&value);
    Ok(value)
}

/// `managedFields: []` clears a built-in object's managers, as `[{}]` does. Only the latter survives decoding.
pub(crate) fn preserve_managed_fields_reset(kind: &Kind, object: &mut Value) {
    if kind.custom.is_none()
        && let Some(Value::Array(entries)) = tree::get_mut(object, &["metadata", "managedFields"])
        && entries.is_empty()
    {
        entries.push(Value::Object(serde_json::Map::new()));
    }
}

/// Applies defaults to the request's decoded object. The defaults, and later the kind's rules, see which fields were
/// sent empty.
pub(crate) fn apply_defaults(context: &Context, kind: &Kind, value: &mut Value, empty_fields: Empties) {
    apply_defaults_except(context, kind, value, empty_fields, &[]);
}

/// Like [`apply_defaults`], if these top-level fields have their defaults already.
pub(crate) fn apply_defaults_except(
    context: &Context,
    kind: &Kind,
    value: &mut Value,
    empty_fields: Empties,
    defaulted: &[&str],
) {
    context.record_default_labels(value["metadata"]["labels"].as_object().is_none_or(serde_json::Map::is_empty));

    empty_fields.put_back(value);
    kind.default_except(value, defaulted);
    context.record_empty_fields(empty_fields);
}

/// Upstream's message for a body that exceeds its nesting limit.
pub(crate) const TOO_DEEP: &str = "invalid character '{' exceeded max depth";

/// 400: the object would be nested too deeply to store.
pub(crate) fn too_deep_error() -> Status {
    Status::bad_request(format!("the object exceeded max depth of {}", codec::MAX_RETAINED_DEPTH))
}

/// Whether parsing truncated a part of the body that decoding kept. Only free-form fields nest that deeply, and their
/// data would be lost.
pub(crate) fn is_truncated(value: &Value) -> bool {
    // The null that replaces the truncated part may have been dropped, and its enclosing map with it.
    limits::reaches_depth(value, codec::MAX_RETAINED_DEPTH - 2)
}

/// Decodes an object of the right type, and returns the dropped fields. Applies no defaults.
pub(crate) fn decode(kind: &Kind, value: Value, strictness: Strictness) -> Result<(Value, Vec<StrictError>), Status> {
    Ok(with_type_meta(kind, kind.decode(value, strictness).map_err(|error| kind.cannot_be_handled(&error))?))
}

/// Like [`decode`], for the result of a strategic merge patch or an apply.
pub(crate) fn decode_patched(
    kind: &Kind,
    value: Value,
    strictness: Strictness,
) -> Result<(Value, Vec<StrictError>), Status> {
    Ok(with_type_meta(kind, kind.decode_merged(value, strictness).map_err(|error| kind.cannot_be_handled(&error))?))
}

/// Gives a decoded object its type, and metadata if it has none.
pub(crate) fn with_type_meta(
    kind: &Kind,
    (mut value, unknown): (Value, Vec<StrictError>),
) -> (Value, Vec<StrictError>) {
    if let Value::Object(map) = &mut value {
        map.insert("apiVersion".to_owned(), Value::String(kind.api_version()));
        map.insert("kind".to_owned(), Value::String(kind.kind.clone()));
        // Connect options, such as PodExecOptions, have no metadata.
        if kind.custom.is_some() || kind.schema.field(kind.ty, "metadata").is_some() {
            map.entry("metadata").or_insert_with(|| Value::Object(serde_json::Map::new()));
        }
    }
    (value, unknown)
}

/// Parses a request's body, whatever type it contains.
pub(crate) fn parse(kind: &Kind, request: &Request) -> Result<Parsed, Status> {
    let body = &request.body;
    if media_type(&request.content_type) == PROTOBUF {
        let unrecognized = |error: Error| codec::unrecognized(&kind.kind, &error, body);
        let envelope = protobuf::decode_envelope(body).map_err(unrecognized)?;
        let is_declared = envelope.api_version == kind.api_version() && envelope.kind == kind.kind;
        let is_implied = implied_kind(request, &envelope)
            .is_some_and(|implied| implied.api_version() == kind.api_version() && implied.kind == kind.kind);

        let mut value = if is_declared || is_implied {
            protobuf::decode(&kind.schema, kind.ty, envelope.raw).map_err(unrecognized)?
        } else if is_type_of(kind, &envelope.api_version, &envelope.kind) && !envelope.raw.is_empty() {
            // The memory that this message needs was not estimated for a subresource's own kind.
            return Err(Status::bad_request("a protobuf body must declare its whole apiVersion and its kind"));
        } else {
            // The declared type determines the error.
            Value::Object(serde_json::Map::new())
        };
        value["apiVersion"] = Value::String(envelope.api_version);
        value["kind"] = Value::String(envelope.kind);
        return Ok(Parsed { value, duplicates: Vec::new(), too_deep: false });
    }
    codec::parse(body_format(&request.content_type)?, body)
        .map_err(|error| codec::unrecognized(&kind.kind, &error, body))
}

/// The built-in kind of the request's path, unless a protobuf body declares another. Some clients declare no type.
pub(super) fn implied_kind(request: &Request, envelope: &protobuf::Unknown<'_>) -> Option<Arc<Kind>> {
    let info = &request.info;
    let kind = Registry::builtin().by_resource(&info.group, &info.version, &info.resource)?;
    is_type_of(&kind, &envelope.api_version, &envelope.kind).then_some(kind)
}

/// The text format of a body by its media type.
pub(crate) fn body_format(content_type: &str) -> Result<Format, Status> {
    match media_type(content_type) {
        "" | "application/json" => Ok(Format::Json),
        "application/yaml" => Ok(Format::Yaml),
        _ => Err(Status::unsupported_media_type(ACCEPTED_MEDIA_TYPES)),
    }
}

/// Whether a declared type means this kind. The parts that it leaves out are the kind's own, and a client that joins a
/// group and a version writes `/v1` for the core group.
fn is_type_of(kind: &Kind, api_version: &str, kind_name: &str) -> bool {
    let is_same_version = match split_api_version(api_version) {
        ("", "") => true,
        (group, version) => group == kind.group && (version.is_empty() || version == kind.version),
    };
    is_same_version && (kind_name.is_empty() || kind_name == kind.kind)
}

/// Checks that the object's declared type is the one that the path requires.
fn check_type(kind: &Kind, value: &Value, body: &[u8]) -> Result<(), Status> {
    let (api_version, kind_name) =
        codec::version_kind(value).map_err(|error: Error| codec::unrecognized(&kind.kind, &error, body))?;
    if is_type_of(kind, api_version, kind_name) {
        return Ok(());
    }

    let expected = kind.api_version();
    let api_version = if api_version.is_empty() { expected.as_str() } else { api_version };
    let kind_name = if kind_name.is_empty() { kind.kind.as_str() } else { kind_name };
    let (group, version) = split_api_version(api_version);
    let found = GroupVersionKind::new(group, version, kind_name);
    let other = Registry::builtin().by_kind(group, version, kind_name);
    if other.is_some_and(|other| other.group == kind.group && other.kind == kind.kind) {
        let reason =
            format!("the API version in the data ({api_version}) does not match the expected API version ({expected})");
        return Err(Status::bad_request(reason));
    }
    let reason = wrong_type_message(kind, api_version, kind_name, "pkg/api/legacyscheme/scheme.go:30");
    Err(codec::cannot_be_handled(&found, &kind.kind, &reason))
}

/// The message for an object whose type is not `kind`. `scheme` is upstream's name for the scheme it searches.
pub(crate) fn wrong_type_message(kind: &Kind, api_version: &str, kind_name: &str, scheme: &str) -> String {
    let (group, version) = split_api_version(api_version);
    let Some(other) = Registry::builtin().by_kind(group, version, kind_name) else {
        let (kind_name, version, scheme) = (go::quote(kind_name), go::quote(api_version), go::quote(scheme));
        return format!("no kind {kind_name} is registered for version {version} in scheme {scheme}");
    };
    let package = match kind.group.split('.').next().unwrap_or_default() {
        "" => "core",
        first => first,
    };
    format!("converting ({}.{}) to ({package}.{}): unknown conversion", other.version, other.kind, kind.kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `copyKindDefaults` in upstream's protobuf serializer.
    #[test]
    fn a_protobuf_body_without_a_type_has_that_of_its_path() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        // An envelope with only a message, which has the name `a`.
        let body = bytes::Bytes::from_static(b"k8s\0\x12\x05\x0a\x03\x0a\x01a");
        let mut request = Request { content_type: PROTOBUF.to_owned(), body, ..Request::default() };
        request.info.version = "v1".to_owned();
        request.info.resource = "configmaps".to_owned();

        let parsed = parse(&kind, &request).unwrap().value;
        check_type(&kind, &parsed, &request.body).unwrap();
        let (object, _) = decode(&kind, parsed, FieldValidation::Strict.strictness()).unwrap();
        assert_eq!(object["apiVersion"], "v1");
        assert_eq!(object["kind"], "ConfigMap");
        assert_eq!(object["metadata"]["name"], "a");

        // The body was measured as another kind, as it is for a subresource.
        request.info.resource = "pods".to_owned();
        assert!(parse(&kind, &request).unwrap_err().message.starts_with("a protobuf body must declare"));
    }

    /// kube-apiserver accepts and rejects the same types.
    #[test]
    fn a_declared_type_may_be_incomplete() {
        let pods = Registry::builtin().by_resource("", "v1", "pods").unwrap();
        let jobs = Registry::builtin().by_resource("batch", "v1", "jobs").unwrap();

        for (kind, api_version, kind_name, expected) in [
            (&pods, "/v1", "Pod", true),
            (&pods, "/", "", true),
            (&pods, "core/v1", "Pod", false),
            (&pods, "v1", "pod", false),
            (&jobs, "", "", true),
            (&jobs, "batch/", "Job", true),
            (&jobs, "v1", "Job", false),
            (&jobs, "batch/v1/x", "Job", false),
        ] {
            assert_eq!(is_type_of(kind, api_version, kind_name), expected, "{api_version} {kind_name}");
        }
    }
}
