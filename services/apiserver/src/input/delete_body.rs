//! Decodes DeleteOptions from a body as strictly as upstream, so that a malformed body deletes nothing.

use serde_json::Value;
use trireme_kinds::Registry;
use trireme_machinery::codec::{self, protobuf};
use trireme_machinery::gvk::split_api_version;
use trireme_machinery::schema::decode::{Strictness, normalise};
use trireme_machinery::status::Status;
use trireme_machinery::{Error, go};

use super::decode::{PROTOBUF, body_format};
use super::options::media_type;
use crate::types::Request;

const KIND: &str = "DeleteOptions";
pub(super) const TYPE_NAME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
/// The default API version of a body.
const DEFAULT_API_VERSION: &str = "meta.k8s.io/v1";
/// Upstream's name for the scheme in which it looks up the kind.
const SCHEME: &str = "pkg/runtime/scheme.go:111";

/// The scheme's other kinds besides DeleteOptions: those in any version, and those only in [`DEFAULT_API_VERSION`].
const UNVERSIONED_KINDS: [&str; 7] =
    ["CreateOptions", "UpdateOptions", "Status", "APIVersions", "APIGroupList", "APIGroup", "APIResourceList"];
const VERSIONED_KINDS: [&str; 8] = [
    "ListOptions",
    "GetOptions",
    "PatchOptions",
    "WatchEvent",
    "Table",
    "TableOptions",
    "PartialObjectMetadata",
    "PartialObjectMetadataList",
];

/// The DeleteOptions in the request's body, if it has one.
pub(crate) fn read(request: &Request) -> Result<Option<Value>, Status> {
    let body = &request.body;
    if body.is_empty() {
        return Ok(None);
    }
    let bad_request = |error: Error| Status::bad_request(parse_error(&error));
    let schema = Registry::builtin().schema();
    let ty = schema.find(TYPE_NAME).ok_or_else(|| Status::internal("DeleteOptions has no schema"))?;
    if media_type(&request.content_type) == PROTOBUF {
        let envelope = protobuf::decode_envelope(body).map_err(bad_request)?;
        check_type(&envelope.api_version, &envelope.kind, body)?;
        return protobuf::decode(schema, ty, envelope.raw).map(Some).map_err(bad_request);
    }
    let value = codec::parse(body_format(&request.content_type)?, body).map_err(bad_request)?.value;
    let (api_version, kind) = codec::version_kind(&value).map_err(bad_request)?;
    check_type(api_version, kind, body)?;
    let (options, _) =
        normalise(schema, ty, value, Strictness::Ignore).map_err(|error| Status::bad_request(error.to_string()))?;
    Ok(Some(options))
}

fn parse_error(error: &Error) -> String {
    match error {
        Error::Json(reason) => format!("couldn't get version/kind; json parse error: {reason}"),
        other => other.to_string(),
    }
}

/// DeleteOptions are accepted in any version. No other kind is accepted.
fn check_type(api_version: &str, kind: &str, body: &[u8]) -> Result<(), Status> {
    if api_version.matches('/').count() > 1 {
        return Err(Status::bad_request(format!("unexpected GroupVersion string: {api_version}")));
    }
    let kind = if kind.is_empty() { KIND } else { kind };
    if kind == KIND {
        return Ok(());
    }
    let api_version = match split_api_version(api_version) {
        ("", "") | ("meta.k8s.io", "") => DEFAULT_API_VERSION,
        (_, "") => {
            let body = String::from_utf8_lossy(body);
            return Err(Status::bad_request(format!("Object 'apiVersion' is missing in '{body}'")));
        }
        _ => api_version.trim_start_matches('/'),
    };
    if UNVERSIONED_KINDS.contains(&kind) || (api_version == DEFAULT_API_VERSION && VERSIONED_KINDS.contains(&kind)) {
        return Err(Status::bad_request(format!("converting (v1.{kind}) to (v1.{KIND}): unknown conversion")));
    }
    let (kind, version) = (go::quote(kind), go::quote(api_version));
    let reason = format!("no kind {kind} is registered for version {version} in scheme {}", go::quote(SCHEME));
    Err(Status::bad_request(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(content_type: &str, body: &'static str) -> Option<String> {
        let request = Request { content_type: content_type.to_owned(), body: body.into(), ..Request::default() };
        read(&request).err().map(|status| {
            assert_eq!(status.code, 400, "{body}");
            status.message
        })
    }

    /// The messages of upstream's own codec for the same bodies.
    #[test]
    fn rejects_other_kinds() {
        for (body, expected) in [
            (
                "garbage",
                "couldn't get version/kind; json parse error: invalid character 'g' looking for beginning of value",
            ),
            ("{}x", "couldn't get version/kind; json parse error: invalid character 'x' after top-level value"),
            (
                r#"{"kind":5}"#,
                "couldn't get version/kind; json parse error: json: cannot unmarshal number into Go struct field .kind of type string",
            ),
            (r#"{"apiVersion":"a/b/c"}"#, "unexpected GroupVersion string: a/b/c"),
            (
                r#"{"apiVersion":"meta.k8s.io/v1","kind":"ListOptions"}"#,
                "converting (v1.ListOptions) to (v1.DeleteOptions): unknown conversion",
            ),
            (
                r#"{"apiVersion":"v1","kind":"Status"}"#,
                "converting (v1.Status) to (v1.DeleteOptions): unknown conversion",
            ),
            (
                r#"{"apiVersion":"v1","kind":"ListOptions"}"#,
                "no kind \"ListOptions\" is registered for version \"v1\" in scheme \"pkg/runtime/scheme.go:111\"",
            ),
            (
                r#"{"apiVersion":"apps/","kind":"Foo"}"#,
                "Object 'apiVersion' is missing in '{\"apiVersion\":\"apps/\",\"kind\":\"Foo\"}'",
            ),
            (
                r#"{"apiVersion":"/v1","kind":"Foo"}"#,
                "no kind \"Foo\" is registered for version \"v1\" in scheme \"pkg/runtime/scheme.go:111\"",
            ),
            (
                r#"{"preconditions":{"uid":5}}"#,
                "json: cannot unmarshal number into Go struct field Preconditions.preconditions.uid of type types.UID",
            ),
            (
                r#"{"preconditions":[]}"#,
                "json: cannot unmarshal array into Go struct field DeleteOptions.preconditions of type v1.Preconditions",
            ),
            (
                r#"{"preconditions":{"resourceVersion":1}}"#,
                "json: cannot unmarshal number into Go struct field Preconditions.preconditions.resourceVersion of type string",
            ),
            (
                r#"{"gracePeriodSeconds":1.5}"#,
                "json: cannot unmarshal number 1.5 into Go struct field DeleteOptions.gracePeriodSeconds of type int64",
            ),
            (
                r#"{"propagationPolicy":5}"#,
                "json: cannot unmarshal number into Go struct field DeleteOptions.propagationPolicy of type v1.DeletionPropagation",
            ),
            (
                r#"{"dryRun":[5]}"#,
                "json: cannot unmarshal number into Go struct field DeleteOptions.dryRun of type string",
            ),
            (
                r#"{"orphanDependents":"yes"}"#,
                "json: cannot unmarshal string into Go struct field DeleteOptions.orphanDependents of type bool",
            ),
        ] {
            assert_eq!(error_message("application/json", body).as_deref(), Some(expected), "{body}");
        }
        assert_eq!(
            error_message("application/yaml", "kind: Pod\napiVersion: v1"),
            error_message("", r#"{"kind":"Pod","apiVersion":"v1"}"#)
        );
        assert_eq!(
            error_message("application/yaml", "dryRun: All").as_deref(),
            Some("json: cannot unmarshal string into Go struct field DeleteOptions.dryRun of type []string")
        );
    }

    #[test]
    fn accepts_delete_options_in_any_version() {
        for body in [
            "null",
            "{}",
            r#"{"apiVersion":"v9","kind":"DeleteOptions"}"#,
            r#"{"apiVersion":"v9"}"#,
            r#"{"apiVersion":"meta.k8s.io/","kind":"DeleteOptions"}"#,
            r#"{"preconditions":{"UID":"zz"}}"#,
            r#"{"orphanDependents":null,"propagationPolicy":null,"dryRun":null,"gracePeriodSeconds":null}"#,
        ] {
            assert_eq!(error_message("application/json", body), None, "{body}");
        }
    }
}
