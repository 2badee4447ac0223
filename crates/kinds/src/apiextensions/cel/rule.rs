//! Compiled validation rules.

use trireme_cel::{Env, Expression, Type};

use super::declare::Declared;
use crate::apiextensions::Rule;

/// A compiled rule, or its compile error.
#[derive(Debug)]
pub(crate) struct Compiled {
    pub(crate) rule: Result<Expression, String>,
    /// The message expression, if the rule has one.
    pub(crate) message: Option<Result<Expression, String>>,
}

impl Compiled {
    /// Compiles a rule for values of the `declared` type. Returns `None` if the rule is empty.
    pub(crate) fn new(declared: &Declared, rule: &Rule) -> Option<Self> {
        if rule.rule.trim().is_empty() {
            return None;
        }
        let own = declared.ty.clone();
        let old = if rule.optional_old_self == Some(true) { Type::optional(own.clone()) } else { own.clone() };
        let env = Env::kubernetes().variable("self", own).variable("oldSelf", old);
        let wanted = |source: &str, wanted: &Type, other: &str| match env.compile(source) {
            Err(error) => Err(error.refusal()),
            Ok(expression) if expression.output() == wanted => Ok(expression),
            Ok(_) => Err(other.to_owned()),
        };
        let compiled = wanted(&rule.rule, &Type::Bool, "cel expression must evaluate to a bool");
        let has_message = compiled.is_ok() && !rule.message_expression.is_empty();
        let message = has_message.then(|| {
            let message = wanted(&rule.message_expression, &Type::String, "must evaluate to a string");
            message.map_err(|why| format!("messageExpression {}", why.trim_start_matches("program ")))
        });
        Some(Self { rule: compiled, message })
    }

    /// Whether the rule refers to the old value.
    pub(crate) fn uses_old(&self) -> bool {
        self.rule.as_ref().is_ok_and(|rule| rule.uses("oldSelf"))
    }
}
