//! CEL expressions in admission: the `matchConditions` of webhooks, and admission policies.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/cel`. The variables and their types are declared in
//! [`trireme_kinds::admission`], so that policies are validated by the same rules.

mod access;
mod activation;
mod compiled;
mod conditions;
mod evaluator;

pub(super) use activation::Activation;
pub(super) use compiled::{Compiled, Variable};
pub(super) use conditions::Conditions;
pub(super) use evaluator::{BudgetExceeded, Evaluator};

#[cfg(test)]
mod tests;
