//! Parses and validates the query options of reads and writes.

use std::time::Duration;

use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::path::Path;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::{Reason, Status};

use crate::types::Request;

/// The `resourceVersionMatch` of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RevisionMatch {
    /// The state at exactly the revision.
    Exact,
    /// The state at the revision or later.
    NotOlderThan,
}

/// ListOptions, of a list or a watch.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListOptions {
    /// The unparsed label selector.
    pub(crate) label_selector: String,
    /// The unparsed field selector.
    pub(crate) field_selector: String,
    /// The unparsed shard selector; empty selects all shards.
    pub(crate) shard_selector: String,
    /// Whether the client allows bookmarks.
    pub(crate) allow_watch_bookmarks: bool,
    /// The revision: unset, 0 (any), or a specific one.
    pub(crate) revision: Option<u64>,
    /// How the revision is matched.
    pub(crate) revision_match: Option<RevisionMatch>,
    /// The timeout of a list, or the duration of a watch.
    pub(crate) timeout: Option<Duration>,
    /// The maximum number of objects; 0 is unlimited.
    pub(crate) limit: usize,
    /// The continue token.
    pub(crate) continue_token: String,
    /// Whether a watch starts with the existing objects.
    pub(crate) send_initial_events: Option<bool>,
}

/// The options of a create, update or patch.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteOptions {
    /// Do everything but write.
    pub(crate) dry_run: bool,
    /// The manager of the fields that are set. If empty, the client's name is used.
    pub(crate) field_manager: String,
    /// How unknown and duplicate fields are handled.
    pub(crate) validation: FieldValidation,
    /// The unparsed `fieldValidation`; empty if unspecified.
    pub(crate) field_validation: String,
    /// Take fields over from other managers (apply only).
    pub(crate) force: bool,
    /// Whether it is an apply, whose object already has its managed fields.
    pub(crate) is_apply: bool,
    /// Whether the client has generated the name of a new object from its `generateName`.
    pub(crate) is_name_generated: bool,
}

/// How unknown and duplicate fields are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum FieldValidation {
    /// They are ignored.
    Ignore,
    /// They cause a warning.
    #[default]
    Warn,
    /// They cause an error.
    Strict,
}

// === impl ListOptions ===

impl ListOptions {
    /// Reads and checks the options of a list, a watch or a deletecollection.
    pub(crate) fn read(request: &Request) -> Result<Self, Status> {
        let watch = bool_param(request, "watch").unwrap_or(false) || request.info.verb == "watch";
        let limit = int_param(request, "limit")?.unwrap_or(0);
        let timeout = int_param(request, "timeoutSeconds")?;
        let initial_events = bool_param(request, "sendInitialEvents");
        let param = |name| request.param(name).unwrap_or_default().to_owned();
        let (version, revision_match, token) =
            (param("resourceVersion"), param("resourceVersionMatch"), param("continue"));
        let errors = if watch {
            check_watch(&revision_match, &token, initial_events)
        } else {
            check_list(&version, &revision_match, &token, initial_events)
        };
        reject_invalid_options("ListOptions", errors)?;
        Ok(Self {
            label_selector: param("labelSelector"),
            field_selector: param("fieldSelector"),
            shard_selector: param("shardSelector"),
            allow_watch_bookmarks: bool_param(request, "allowWatchBookmarks").unwrap_or(false),
            revision: if watch { parse_revision(&version) } else { parse_list_revision(&version) }?,
            revision_match: match revision_match.as_str() {
                "Exact" => Some(RevisionMatch::Exact),
                "NotOlderThan" => Some(RevisionMatch::NotOlderThan),
                _ => None,
            },
            timeout: timeout.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs),
            limit: usize::try_from(limit).unwrap_or(0),
            continue_token: token,
            send_initial_events: initial_events,
        })
    }
}

/// Rejects a watch with initial events, for a server whose WatchList feature gate is off.
pub(crate) fn reject_watch_list(request: &Request) -> Result<(), Status> {
    let reason = "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled";
    let error = request.param("sendInitialEvents").map(|_| field::forbidden(&Path::new("sendInitialEvents"), reason));
    reject_invalid_options("ListOptions", error.into_iter().collect())
}

fn check_list(version: &str, revision_match: &str, token: &str, initial_events: Option<bool>) -> ErrorList {
    let path = Path::new("resourceVersionMatch");
    let mut errors = ErrorList::new();
    if !revision_match.is_empty() {
        if version.is_empty() {
            errors
                .push(field::forbidden(&path, "resourceVersionMatch is forbidden unless resourceVersion is provided"));
        }
        if !token.is_empty() {
            errors.push(field::forbidden(&path, "resourceVersionMatch is forbidden when continue is provided"));
        }
        if !matches!(revision_match, "Exact" | "NotOlderThan") {
            errors.push(field::not_supported(&path, &revision_match, ["Exact", "NotOlderThan", ""]));
        }
        if revision_match == "Exact" && version == "0" {
            let reason = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
            errors.push(field::forbidden(&path, reason));
        }
    }
    if initial_events.is_some() {
        errors.push(field::forbidden(&Path::new("sendInitialEvents"), "sendInitialEvents is forbidden for list"));
    }
    errors
}

fn check_watch(revision_match: &str, token: &str, initial_events: Option<bool>) -> ErrorList {
    let path = Path::new("resourceVersionMatch");
    let mut errors = ErrorList::new();
    if initial_events.is_some() && revision_match != "NotOlderThan" {
        let reason = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
        errors.push(field::forbidden(&path, reason));
    }
    if !revision_match.is_empty() {
        if initial_events.is_none() {
            let reason = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
            errors.push(field::forbidden(&path, reason));
        }
        if revision_match != "NotOlderThan" {
            errors.push(field::not_supported(&path, &revision_match, ["NotOlderThan"]));
        }
        if !token.is_empty() {
            errors.push(field::forbidden(&path, "resourceVersionMatch is forbidden when continue is provided"));
        }
    }
    errors
}

// === impl WriteOptions ===

impl WriteOptions {
    /// Reads and checks the options of a create (`CreateOptions`), update (`UpdateOptions`) or patch (`PatchOptions`).
    pub(crate) fn read(request: &Request, kind: &str) -> Result<Self, Status> {
        let mut errors = ErrorList::new();
        let manager = request.param("fieldManager").unwrap_or_default();
        let patch_type = media_type(&request.content_type);
        let is_apply = kind == "PatchOptions" && patch_type == "application/apply-patch+yaml";
        let force = bool_param(request, "force").unwrap_or(false);
        if kind == "PatchOptions" {
            if is_apply && manager.is_empty() {
                errors.push(field::required(&Path::new("fieldManager"), "is required for apply patch"));
            }
            if !is_apply && request.param("force").is_some() {
                errors.push(field::forbidden(&Path::new("force"), "may not be specified for non-apply patch"));
            }
        }
        errors.extend(trireme_kinds::metadata::validate_field_manager(manager, &Path::new("fieldManager")));
        errors.extend(check_dry_run(request.params("dryRun")));
        let validation = match request.param("fieldValidation").unwrap_or_default() {
            "" | "Warn" => FieldValidation::Warn,
            "Ignore" => FieldValidation::Ignore,
            "Strict" => FieldValidation::Strict,
            other => {
                let path = Path::new("fieldValidation");
                errors.push(field::not_supported(&path, &other, ["", "Ignore", "Strict", "Warn"]));
                FieldValidation::Warn
            }
        };
        reject_invalid_options(kind, errors)?;
        Ok(Self {
            dry_run: request.params("dryRun").any(|value| value == "All"),
            field_manager: manager.to_owned(),
            validation,
            field_validation: request.param("fieldValidation").unwrap_or_default().to_owned(),
            force,
            is_apply: false,
            is_name_generated: request.info.verb == "create" && bool_param(request, "generatedName") == Some(true),
        })
    }

    /// Returns the options as an object of that kind, which admission receives. Admission sees a patch as a create or
    /// an update.
    pub(crate) fn to_object(&self, kind: &str) -> Value {
        let mut object = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
        if self.dry_run {
            object["dryRun"] = json!(["All"]);
        }
        for (key, value) in [("fieldManager", &self.field_manager), ("fieldValidation", &self.field_validation)] {
            if !value.is_empty() {
                object[key] = json!(value);
            }
        }
        object
    }
}

// === impl FieldValidation ===

impl FieldValidation {
    /// The decoding strictness that this level needs.
    pub(crate) fn strictness(self) -> Strictness {
        match self {
            Self::Ignore => Strictness::Ignore,
            Self::Warn | Self::Strict => Strictness::Report,
        }
    }
}

/// Validates `dryRun`. If one value is invalid, the error lists all of them.
pub(super) fn check_dry_run<'a>(values: impl Iterator<Item = &'a str>) -> ErrorList {
    let values: Vec<&str> = values.collect();
    if values.iter().all(|value| *value == "All") {
        return ErrorList::new();
    }
    vec![field::not_supported(&Path::new("dryRun"), &values, ["All"])]
}

pub(super) fn reject_invalid_options(kind: &str, errors: ErrorList) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&GroupVersionKind::new("meta.k8s.io", "", kind), "", errors))
}

/// A media type without its parameters.
pub(crate) fn media_type(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}

/// Parses a boolean query parameter as Kubernetes does: anything but `false` and `0` is true.
pub(crate) fn bool_param(request: &Request, name: &str) -> Option<bool> {
    request.param(name).map(|value| !(value.eq_ignore_ascii_case("false") || value == "0"))
}

pub(super) fn int_param(request: &Request, name: &str) -> Result<Option<i64>, Status> {
    let Some(text) = request.param(name) else { return Ok(None) };
    parse_integer(text).map(Some)
}

fn parse_integer(text: &str) -> Result<i64, Status> {
    text.parse().map_err(|error: std::num::ParseIntError| {
        use std::num::IntErrorKind::{NegOverflow, PosOverflow};
        let reason = match error.kind() {
            PosOverflow | NegOverflow => "value out of range",
            _ => "invalid syntax",
        };
        Status::bad_request(format!("strconv.ParseInt: parsing {}: {reason}", go::quote(text)))
    })
}

/// Parses a resourceVersion query parameter.
pub(crate) fn parse_revision(text: &str) -> Result<Option<u64>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |reason: String| {
        let reason = format!("resourceVersion: Invalid value: {}: {reason}", go::quote(text));
        Status::failure(500, Reason::Unknown, reason)
    };
    parse_unsigned(text).map(Some).map_err(invalid)
}

/// Parses a list's resourceVersion. Only lists have a descriptive error for it.
fn parse_list_revision(text: &str) -> Result<Option<u64>, Status> {
    parse_revision(text)
        .map_err(|rejection| Status::bad_request(format!("invalid resource version: {}", rejection.message)))
}

/// Parses a number like Go's `strconv.ParseUint`.
pub(crate) fn parse_unsigned(text: &str) -> Result<u64, String> {
    let quoted = go::quote(text);
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("strconv.ParseUint: parsing {quoted}: invalid syntax"));
    }
    text.parse().map_err(|_| format!("strconv.ParseUint: parsing {quoted}: value out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(query: &[(&str, &str)]) -> Request {
        let query = query.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        Request { query, ..Request::default() }
    }

    #[test]
    fn list_option_errors_match_upstream() {
        let rejection = |query: &[(&str, &str)]| ListOptions::read(&request(query)).unwrap_err().message;
        assert_eq!(
            rejection(&[("resourceVersion", "0"), ("resourceVersionMatch", "Exact")]),
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: \
             resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""
        );
        assert_eq!(rejection(&[("limit", "abc")]), "strconv.ParseInt: parsing \"abc\": invalid syntax");
        assert!(rejection(&[("resourceVersion", "abc")]).starts_with("invalid resource version: "));
        assert!(rejection(&[("watch", "1"), ("sendInitialEvents", "true")]).contains("requires setting"));
    }
}
