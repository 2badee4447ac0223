//! Validates paths inside volumes and containers.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

/// The path must be relative and must not contain `..`.
pub(super) fn validate_local_path(path: &str, field_path: &Path, errors: &mut ErrorList) {
    if path.starts_with('/') {
        errors.push(field::invalid(field_path, path, "must be a relative path"));
    }
    validate_no_backsteps(path, field_path, errors);
}

/// The path must not contain `..`.
pub(super) fn validate_no_backsteps(path: &str, field_path: &Path, errors: &mut ErrorList) {
    if path.split('/').any(|part| part == "..") {
        errors.push(field::invalid(field_path, path, "must not contain '..'"));
    }
}

/// The path must be relative and must not start with the prefix that the kubelet reserves.
pub(super) fn validate_non_reserved_path(path: &str, field_path: &Path, errors: &mut ErrorList) {
    validate_local_path(path, field_path, errors);
    if path.starts_with("..") && !path.starts_with("../") {
        errors.push(field::invalid(field_path, path, "must not start with '..'"));
    }
}
