//! The `matchConditions` that decide whether the webhook is called.

use std::collections::HashSet;

use serde_json::Value as Json;
use trireme_cel::{Interrupt, Meter, Program, Type, Value, from_json, limit};
use trireme_kinds::admission::Environment;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::auth::EVALUATION_TIMEOUT;
use crate::auth::configuration::MatchCondition;

/// The maximum number of match conditions.
const MAX_CONDITIONS: usize = 64;

/// The match conditions of one webhook.
#[derive(Debug, Default)]
pub(in crate::auth) struct Conditions(Vec<Program>);

// === impl Conditions ===

impl Conditions {
    /// Compiles the conditions. `webhook_path` is the webhook's field path.
    pub(in crate::auth) fn read(conditions: &[MatchCondition], webhook_path: &Path) -> Result<Self, ErrorList> {
        let list_path = webhook_path.child("matchConditions");
        if conditions.len() > MAX_CONDITIONS {
            return Err(vec![field::too_many(&list_path, conditions.len(), MAX_CONDITIONS)]);
        }
        let (environment, mut seen) = (Environment::for_authorization(), HashSet::new());
        let (mut programs, mut errors) = (Vec::new(), ErrorList::new());
        for (index, MatchCondition { expression }) in conditions.iter().enumerate() {
            let path = list_path.index(index).child("expression");
            if expression.trim().is_empty() {
                errors.push(field::required(&path, ""));
            } else if !seen.insert(expression) {
                errors.push(field::duplicate(&path, expression));
            } else {
                match environment.compile(expression, &[Type::Bool]) {
                    Ok(expression) => programs.push(expression.program()),
                    Err(reason) => errors.push(field::invalid(&path, expression, reason)),
                }
            }
        }
        if errors.is_empty() { Ok(Self(programs)) } else { Err(errors) }
    }

    /// Whether there are no conditions.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all conditions are true for a review. A false condition takes precedence over errors in others.
    pub(super) fn matches(&self, spec: &Json) -> Result<bool, String> {
        let (variables, interrupt) = ([("request", from_json(spec))], Interrupt::after(EVALUATION_TIMEOUT));
        let mut errors = Vec::new();
        for program in &self.0 {
            let source = program.source();
            match program.evaluate(&variables, &mut Meter::new(limit::CALL).interrupted_by(&interrupt)) {
                Ok(Value::Bool(true)) => {}
                Ok(Value::Bool(false)) => return Ok(false),
                Ok(_) => errors.push(format!("cel evaluation error: expression '{source}' has no value of type bool")),
                Err(error) => {
                    errors.push(format!("cel evaluation error: expression '{source}' resulted in error: {error}"));
                }
            }
        }
        if errors.is_empty() { Ok(true) } else { Err(field::aggregate(&errors)) }
    }
}
