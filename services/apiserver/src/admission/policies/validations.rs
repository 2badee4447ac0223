//! Evaluates the validations of one ValidatingAdmissionPolicy.

use serde_json::Value as Json;
use trireme_cel::{Meter, Type, Value, limit};
use trireme_kinds::admission::Names;
use trireme_machinery::status::Reason;

use super::configured::{Policy, Rules};
use crate::admission::expressions::{Compiled, Given, Round, Spent};

/// The maximum length of a message expression's result, in bytes.
const MAX_MESSAGE: usize = 5 << 10;

/// The `validations` and `auditAnnotations` of a policy.
pub(super) struct Validations {
    validations: Vec<Validation>,
    annotations: Vec<Annotation>,
}

struct Validation {
    expression: Compiled,
    message: String,
    /// `messageExpression`
    worded: Option<Compiled>,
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
    pub(super) broken: Vec<String>,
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
    fn read(spec: &Json, names: Names) -> Self {
        let list = |key: &str| spec[key].as_array().map(Vec::as_slice).unwrap_or_default();
        Self {
            validations: list("validations").iter().map(|validation| Validation::read(validation, &names)).collect(),
            annotations: list("auditAnnotations")
                .iter()
                .map(|annotation| Annotation::read(annotation, &names))
                .collect(),
        }
    }
}

// === impl Policy ===

impl Policy<Validations> {
    /// Evaluates the policy. `asked` holds the variables for match conditions, and `given` those for the rest.
    pub(super) fn judge(&self, asked: &Given, given: &Given) -> Evaluation {
        match self.conditions.hold(asked, &self.variables) {
            Ok(true) => {}
            Ok(false) => return Evaluation::default(),
            Err(why) => return self.failed(why),
        }
        let failures = match self.failures(given) {
            Ok(failures) => failures,
            Err(spent) => return self.failed(spent.to_string()),
        };
        let mut judgement = Evaluation { failures, ..Evaluation::default() };
        match self.annotate(&given.without_access(), &mut judgement) {
            Ok(()) => judgement,
            Err(spent) => self.failed(spent.to_string()),
        }
    }

    /// The result when the policy cannot be evaluated.
    fn failed(&self, why: String) -> Evaluation {
        let failure = (!self.may_fail).then_some(Failure { index: 0, message: why, reason: Reason::Invalid });
        Evaluation { failures: failure.into_iter().collect(), ..Evaluation::default() }
    }

    fn failures(&self, given: &Given) -> Result<Vec<Failure>, Spent> {
        let mut round = Round::new(given.clone(), &self.variables, Meter::new(limit::REQUEST));
        let mut found = Vec::new();
        for (index, validation) in self.rules.validations.iter().enumerate() {
            match round.value(&validation.expression)? {
                Ok(Value::Bool(true)) => {}
                Ok(_) => found.push((index, validation, None)),
                Err(_) if self.may_fail => {}
                Err(why) => found.push((index, validation, Some(why))),
            }
        }
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let mut words = round.again(given.without_access());
        let failures = found.into_iter().filter_map(|(index, validation, error)| {
            let (message, reason) = match error {
                Some(why) => (why, Reason::Invalid),
                None => match validation.say(&mut words) {
                    Ok(message) => (message, validation.reason.clone()),
                    Err(_) if self.may_fail => return None,
                    Err(spent) => (format!("failed messageExpression: {spent}"), Reason::Invalid),
                },
            };
            Some(Failure { index, message, reason })
        });
        Ok(failures.collect())
    }

    fn annotate(&self, given: &Given, judgement: &mut Evaluation) -> Result<(), Spent> {
        let mut round = Round::new(given.clone(), &self.variables, Meter::new(limit::REQUEST));
        for Annotation { key, value } in &self.rules.annotations {
            match round.value(value)? {
                Ok(Value::String(text)) if !text.trim().is_empty() => {
                    judgement.annotations.push((key.clone(), text.trim().to_owned()));
                }
                Ok(_) => {}
                Err(_) if self.may_fail => {}
                Err(why) => judgement.broken.push(why),
            }
        }
        Ok(())
    }
}

// === impl Validation ===

impl Validation {
    fn read(validation: &Json, names: &Names) -> Self {
        let text = |key: &str| validation[key].as_str().unwrap_or_default();
        let worded = text("messageExpression");
        Self {
            expression: Compiled::new(names, text("expression"), &[Type::Bool]),
            message: text("message").trim().to_owned(),
            worded: (!worded.is_empty()).then(|| Compiled::new(names, worded, &[Type::String])),
            reason: match text("reason") {
                "" => Reason::Invalid,
                reason => reason.to_owned().into(),
            },
        }
    }

    /// The denial message: the message expression's result if it is valid, otherwise the policy's static message.
    fn say(&self, round: &mut Round) -> Result<String, Spent> {
        if let Some(worded) = &self.worded
            && let Ok(Value::String(text)) = round.value(worded)?
        {
            let text = text.trim();
            if !text.is_empty() && text.len() <= MAX_MESSAGE && !text.contains('\n') {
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
    fn read(annotation: &Json, names: &Names) -> Self {
        let text = |key: &str| annotation[key].as_str().unwrap_or_default();
        let value = Compiled::new(names, text("valueExpression"), &[Type::String, Type::Null]);
        Self { key: text("key").to_owned(), value }
    }
}
