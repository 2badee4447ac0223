//! `matchConditions` of webhooks and policies.

use std::sync::Arc;

use serde_json::Value as Json;
use trireme_cel::{Meter, Type, Value, limit};
use trireme_kinds::admission::Environment;
use trireme_machinery::field;

use super::{Activation, Compiled, Evaluator, Variable};

/// The match conditions of one webhook or policy.
#[derive(Debug, Default)]
pub(in crate::admission) struct Conditions {
    conditions: Vec<Compiled>,
    /// Whether an error counts as no match.
    fail_open: bool,
}

// === impl Conditions ===

impl Conditions {
    /// Compiles `matchConditions`. `fail_open`: whether the `failurePolicy` is Ignore.
    pub(in crate::admission) fn compile(conditions: &Json, env: &Environment, fail_open: bool) -> Self {
        let conditions = conditions.as_array().into_iter().flatten();
        let compile_one =
            |condition: &Json| Compiled::new(env, condition["expression"].as_str().unwrap_or_default(), &[Type::Bool]);
        Self { conditions: conditions.map(compile_one).collect(), fail_open }
    }

    /// Whether there are no conditions.
    pub(in crate::admission) fn is_empty(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Whether all conditions are true. A false condition takes precedence over errors in others. Returns those errors
    /// unless they are ignored.
    pub(in crate::admission) fn matches(
        &self,
        activation: &Activation,
        variables: &Arc<[Variable]>,
    ) -> Result<bool, String> {
        if self.is_empty() {
            return Ok(true);
        }
        let mut evaluator = Evaluator::new(activation.clone(), variables, Meter::new(limit::MATCH_CONDITIONS));
        let mut errors = Vec::new();
        for condition in &self.conditions {
            match evaluator.value(condition) {
                Ok(Ok(Value::Bool(false))) => return Ok(false),
                Ok(Ok(_)) => {}
                Ok(Err(reason)) => errors.push(reason),
                Err(exceeded) => {
                    errors = vec![exceeded.to_string()];
                    break;
                }
            }
        }
        match errors.as_slice() {
            [] => Ok(true),
            _ if self.fail_open => Ok(false),
            errors => Err(field::aggregate(errors)),
        }
    }
}
