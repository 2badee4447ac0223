//! Evaluates the validations of one ValidatingAdmissionPolicy.

use serde_json::Value as Json;
use trireme_cel::{Meter, Type, Value, limit};
use trireme_kinds::admission::Environment;
use trireme_machinery::status::Reason;

use super::source::{Policy, Rules};
use crate::admission::expressions::{Activation, BudgetExceeded, Compiled, Evaluator};

/// The maximum length of a message expression's result, in bytes.
const MAX_MESSAGE_BYTES: usize = 5 << 10;

/// The `validations` and `auditAnnotations` of a policy.
pub(super) struct Validations {
    validations: Vec<Validation>,
    annotations: Vec<Annotation>,
}

struct Validation {
    expression: Compiled,
    message: String,
    /// The compiled `messageExpression`.
    message_expression: Option<Compiled>,
    reason: Reason,
}

struct Annotation {
    key: String,
    value: Compiled,
}

/// The result of evaluating a policy.
#[derive(Debug, Default)]
pub(super) struct Evaluation {
    pub(super) failures: Vec<Failure>,
    /// Audit annotations: keys and values.
    pub(super) annotations: Vec<(String, String)>,
    /// Errors from audit annotations. They reject the write regardless of the binding's actions.
    pub(super) annotation_errors: Vec<String>,
}

/// A validation that failed or could not be evaluated.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// The validation's index.
    pub(super) index: usize,
    pub(super) message: String,
    pub(super) reason: Reason,
}

// === impl Validations ===

impl Rules for Validations {
    fn compile(spec: &Json, env: Environment) -> Self {
        let list = |key: &str| spec[key].as_array().map(Vec::as_slice).unwrap_or_default();
        Self {
            validations: list("validations").iter().map(|validation| Validation::read(validation, &env)).collect(),
            annotations: list("auditAnnotations").iter().map(|annotation| Annotation::read(annotation, &env)).collect(),
        }
    }
}

// === impl Policy ===

impl Policy<Validations> {
    /// Evaluates the policy. `match_activation` holds the variables for match conditions, and `activation` those for
    /// the rest.
    pub(super) fn evaluate(&self, match_activation: &Activation, activation: &Activation) -> Evaluation {
        match self.conditions.matches(match_activation, &self.variables) {
            Ok(true) => {}
            Ok(false) => return Evaluation::default(),
            Err(reason) => return self.error_evaluation(reason),
        }
        let failures = match self.failures(activation) {
            Ok(failures) => failures,
            Err(exceeded) => return self.error_evaluation(exceeded.to_string()),
        };
        let mut evaluation = Evaluation { failures, ..Evaluation::default() };
        match self.annotate(&activation.without_authorizer(), &mut evaluation) {
            Ok(()) => evaluation,
            Err(exceeded) => self.error_evaluation(exceeded.to_string()),
        }
    }

    /// The result when the policy cannot be evaluated.
    fn error_evaluation(&self, reason: String) -> Evaluation {
        let failure = (!self.fail_open).then_some(Failure { index: 0, message: reason, reason: Reason::Invalid });
        Evaluation { failures: failure.into_iter().collect(), ..Evaluation::default() }
    }

    fn failures(&self, activation: &Activation) -> Result<Vec<Failure>, BudgetExceeded> {
        let mut evaluator = Evaluator::new(activation.clone(), &self.variables, Meter::new(limit::REQUEST));
        let mut found = Vec::new();
        for (index, validation) in self.rules.validations.iter().enumerate() {
            match evaluator.value(&validation.expression)? {
                Ok(Value::Bool(true)) => {}
                Ok(_) => found.push((index, validation, None)),
                Err(_) if self.fail_open => {}
                Err(error) => found.push((index, validation, Some(error))),
            }
        }
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let mut message_evaluator = evaluator.with_activation(activation.without_authorizer());
        let failures = found.into_iter().filter_map(|(index, validation, error)| {
            let (message, reason) = match error {
                Some(error) => (error, Reason::Invalid),
                None => match validation.denial_message(&mut message_evaluator) {
                    Ok(message) => (message, validation.reason.clone()),
                    Err(_) if self.fail_open => return None,
                    Err(exceeded) => (format!("failed messageExpression: {exceeded}"), Reason::Invalid),
                },
            };
            Some(Failure { index, message, reason })
        });
        Ok(failures.collect())
    }

    fn annotate(&self, activation: &Activation, evaluation: &mut Evaluation) -> Result<(), BudgetExceeded> {
        let mut evaluator = Evaluator::new(activation.clone(), &self.variables, Meter::new(limit::REQUEST));
        for Annotation { key, value } in &self.rules.annotations {
            match evaluator.value(value)? {
                Ok(Value::String(text)) if !text.trim().is_empty() => {
                    evaluation.annotations.push((key.clone(), text.trim().to_owned()));
                }
                Ok(_) => {}
                Err(_) if self.fail_open => {}
                Err(reason) => evaluation.annotation_errors.push(reason),
            }
        }
        Ok(())
    }
}

// === impl Validation ===

impl Validation {
    fn read(validation: &Json, env: &Environment) -> Self {
        let text = |key: &str| validation[key].as_str().unwrap_or_default();
        let message_expression = text("messageExpression");
        Self {
            expression: Compiled::new(env, text("expression"), &[Type::Bool]),
            message: text("message").trim().to_owned(),
            message_expression: (!message_expression.is_empty())
                .then(|| Compiled::new(env, message_expression, &[Type::String])),
            reason: match text("reason") {
                "" => Reason::Invalid,
                reason => reason.to_owned().into(),
            },
        }
    }

    /// The denial message: the message expression's result if it is valid, otherwise the policy's static message.
    fn denial_message(&self, evaluator: &mut Evaluator) -> Result<String, BudgetExceeded> {
        if let Some(message_expression) = &self.message_expression
            && let Ok(Value::String(text)) = evaluator.value(message_expression)?
        {
            let text = text.trim();
            if !text.is_empty() && text.len() <= MAX_MESSAGE_BYTES && !text.contains('\n') {
                return Ok(text.to_owned());
            }
        }
        Ok(match self.message.as_str() {
            "" => format!("failed expression: {}", self.expression.source.trim()),
            message => message.to_owned(),
        })
    }
}

// === impl Annotation ===

impl Annotation {
    fn read(annotation: &Json, env: &Environment) -> Self {
        let text = |key: &str| annotation[key].as_str().unwrap_or_default();
        let value = Compiled::new(env, text("valueExpression"), &[Type::String, Type::Null]);
        Self { key: text("key").to_owned(), value }
    }
}
