//! Functions that Kubernetes adds: `k8s.io/apiserver/pkg/cel/library`.

pub mod authorizer;
mod cidr;
mod format;
mod ip;
mod jsonpatch;
mod quantity;
mod regex;
mod semver;
pub(super) mod urls;

use crate::function::{Function, Price, price};

pub(super) fn functions() -> Vec<Function> {
    let mut all = authorizer::functions();
    for more in [
        cidr::functions(),
        format::functions(),
        ip::functions(),
        jsonpatch::functions(),
        quantity::functions(),
        regex::functions(),
        semver::functions(),
        urls::functions(),
    ] {
        all.extend(more);
    }
    all
}

/// The cost of reading the string in the first argument.
const READ: Price = |sizes| price::traverse(sizes.first().copied().unwrap_or(1));
