//! Compiled validation rules.

use trireme_cel::{Env, Expression, Type};

use super::declare::DeclType;
use crate::apiextensions::Rule;

/// A compiled rule, or its compile error.
#[derive(Debug)]
pub(crate) struct CompiledRule {
    pub(crate) rule: Result<Expression, String>,
    /// The message expression, if the rule has one.
    pub(crate) message: Option<Result<Expression, String>>,
}

impl CompiledRule {
    /// Compiles a rule for values of the type `decl`. Returns `None` if the rule is empty.
    pub(crate) fn new(decl: &DeclType, rule: &Rule) -> Option<Self> {
        if rule.rule.trim().is_empty() {
            return None;
        }
        let self_type = decl.ty.clone();
        let old_type =
            if rule.optional_old_self == Some(true) { Type::optional(self_type.clone()) } else { self_type.clone() };
        let env = Env::kubernetes().variable("self", self_type).variable("oldSelf", old_type);
        let compile = |source: &str, expected: &Type, mismatch: &str| match env.compile(source) {
            Err(error) => Err(error.rejection_message()),
            Ok(expression) if expression.output() == expected => Ok(expression),
            Ok(_) => Err(mismatch.to_owned()),
        };
        let compiled = compile(&rule.rule, &Type::Bool, "cel expression must evaluate to a bool");
        let has_message = compiled.is_ok() && !rule.message_expression.is_empty();
        let message = has_message.then(|| {
            let message = compile(&rule.message_expression, &Type::String, "must evaluate to a string");
            message.map_err(|error| format!("messageExpression {}", error.trim_start_matches("program ")))
        });
        Some(Self { rule: compiled, message })
    }

    /// Whether the rule refers to the old value.
    pub(crate) fn uses_old_self(&self) -> bool {
        self.rule.as_ref().is_ok_and(|rule| rule.uses("oldSelf"))
    }
}
