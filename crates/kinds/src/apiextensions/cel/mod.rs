//! CEL support for CRD schemas.
//!
//! Upstream: `k8s.io/apiserver/pkg/cel/common`.

mod bind;
mod declare;
mod rule;
mod validator;

pub(crate) use declare::DeclType;
pub(crate) use rule::CompiledRule;
pub(crate) use validator::Rules;
