//! Schemas of definitions as the Common Expression Language sees them.
//!
//! Upstream: `k8s.io/apiserver/pkg/cel/common`.

mod bind;
mod declare;
mod rule;
mod validator;

pub(crate) use declare::Declared;
pub(crate) use rule::Compiled;
pub(crate) use validator::Rules;
