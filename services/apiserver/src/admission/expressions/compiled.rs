//! Compiled expressions and `variables`.

use std::sync::Arc;

use serde_json::Value;
use trireme_cel::{Program, Type};
use trireme_kinds::admission::Environment;

/// A compiled expression.
#[derive(Debug)]
pub(in crate::admission) struct Compiled {
    /// The source text.
    pub(in crate::admission) source: String,
    /// The program, or the compile error if the expression was stored under different validation rules.
    pub(in crate::admission) program: Result<Program, String>,
}

/// One of a policy's `variables`.
#[derive(Debug)]
pub(in crate::admission) struct Variable {
    pub(super) name: String,
    pub(super) expression: Compiled,
}

// === impl Compiled ===

impl Compiled {
    /// Compiles an expression whose result must have one of the `expected` types, or any type if that is empty.
    pub(in crate::admission) fn new(env: &Environment, source: &str, expected: &[Type]) -> Self {
        Self::with_output_type(env, source, expected).0
    }

    fn with_output_type(env: &Environment, source: &str, expected: &[Type]) -> (Self, Type) {
        let expression = env.compile(source, expected);
        let ty = expression.as_ref().map_or(Type::Dyn, |expression| expression.output().clone());
        (Self { source: source.to_owned(), program: expression.map(|expression| expression.program()) }, ty)
    }
}

// === impl Variable ===

impl Variable {
    /// Compiles `variables`, each of which can refer to earlier ones. The returned `Environment` includes them all.
    pub(in crate::admission) fn compile_all(variables: &Value, mut env: Environment) -> (Arc<[Self]>, Environment) {
        let mut compiled = Vec::new();
        for variable in variables.as_array().into_iter().flatten() {
            let text = |key: &str| variable[key].as_str().unwrap_or_default();
            let (expression, ty) = Compiled::with_output_type(&env, text("expression"), &[]);
            env = env.with_variable(text("name"), ty);
            compiled.push(Self { name: text("name").to_owned(), expression });
        }
        (compiled.into(), env)
    }
}
