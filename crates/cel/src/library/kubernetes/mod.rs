//! Functions that Kubernetes adds: `k8s.io/apiserver/pkg/cel/library`.

pub mod authorizer;
mod cidr;
mod format;
mod ip;
mod jsonpatch;
mod quantity;
mod regex;
pub(super) mod semver;
pub(super) mod urls;

use crate::function::{CostFn, Function, cost};

pub(super) fn functions() -> Vec<Function> {
    let mut functions = authorizer::functions();
    for group in [
        cidr::functions(),
        format::functions(),
        ip::functions(),
        jsonpatch::functions(),
        quantity::functions(),
        regex::functions(),
        semver::functions(),
        urls::functions(),
    ] {
        functions.extend(group);
    }
    functions
}

/// The cost of reading the string in the first argument.
const READ_COST: CostFn = |sizes| cost::traverse(sizes.first().copied().unwrap_or(1));
