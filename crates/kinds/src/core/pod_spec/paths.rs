//! Validates paths inside volumes and containers.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

/// The path must be relative and must not contain `..`.
pub(super) fn local_path(path: &str, at: &Path, errors: &mut ErrorList) {
    if path.starts_with('/') {
        errors.push(field::invalid(at, path, "must be a relative path"));
    }
    no_backsteps(path, at, errors);
}

/// The path must not contain `..`.
pub(super) fn no_backsteps(path: &str, at: &Path, errors: &mut ErrorList) {
    if path.split('/').any(|part| part == "..") {
        errors.push(field::invalid(at, path, "must not contain '..'"));
    }
}

/// The path must be relative and must not start with the prefix that the kubelet reserves.
pub(super) fn non_reserved_path(path: &str, at: &Path, errors: &mut ErrorList) {
    local_path(path, at, errors);
    if path.starts_with("..") && !path.starts_with("../") {
        errors.push(field::invalid(at, path, "must not start with '..'"));
    }
}
