//! Tests of Kubernetes' CEL dialect against upstream's results.

#![allow(clippy::unwrap_used, reason = "a test's helpers fail the test")]

mod cost;
mod language;
mod library;
mod messages;

use trireme_cel::{Env, Meter, Value, Variables, limit};

/// Evaluates an expression without variables, and returns its value or error.
pub fn eval(expression: &str) -> Result<Value, String> {
    eval_with(&Env::kubernetes(), expression, &[])
}

/// Evaluates an expression, and returns its value or error.
pub fn eval_with(env: &Env, expression: &str, variables: &dyn Variables) -> Result<Value, String> {
    let expression = env.compile(expression).map_err(|error| error.to_string())?;
    expression.program().evaluate(variables, &mut Meter::new(limit::CALL)).map_err(|error| error.to_string())
}
