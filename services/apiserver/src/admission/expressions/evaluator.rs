//! Evaluates the expressions for one write in order, with a shared cost budget.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use trireme_cel::{Error, Fields, Meter, Value, Variables};
use trireme_machinery::go::quote;

use super::{Activation, Compiled, Variable};

/// The maximum nesting of variable evaluations. Each level uses stack, so deeper variables are evaluated beforehand, in
/// declaration order.
const MAX_NESTING: usize = 4;

/// The expressions exhausted their shared cost budget; no more are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("validation failed due to running out of cost budget, no further validation rules will be run")]
pub(in crate::admission) struct BudgetExceeded;

/// State shared by expressions: their inputs, `variables` and the cost budget.
pub(in crate::admission) struct Evaluator {
    shared: Arc<Shared>,
    budget: Meter,
}

#[derive(Debug)]
struct Shared {
    activation: Activation,
    variables: Arc<[Variable]>,
    /// The values of the variables that have been evaluated.
    values: Vec<OnceLock<Result<Value, Error>>>,
    /// The cost of evaluated variables that has not been charged to the budget yet.
    uncharged_cost: AtomicU64,
}

/// The names visible to one expression.
struct Scope<'a> {
    shared: &'a Arc<Shared>,
    variables: LazyVariables,
}

/// The value of `variables`. It may be stored in a variable's value, so it holds a weak reference to avoid a cycle.
#[derive(Debug, Clone)]
struct LazyVariables {
    shared: Weak<Shared>,
    /// How many variables are visible.
    visible: usize,
    /// The nesting depth of this evaluation.
    depth: usize,
}

// === impl Evaluator ===

impl Evaluator {
    /// Starts with no variable evaluated.
    pub(in crate::admission) fn new(activation: Activation, variables: &Arc<[Variable]>, budget: Meter) -> Self {
        let values = variables.iter().map(|_| OnceLock::new()).collect();
        let shared = Shared { activation, variables: variables.clone(), values, uncharged_cost: AtomicU64::new(0) };
        Self { shared: Arc::new(shared), budget }
    }

    /// Continues with new inputs and the remaining budget.
    pub(in crate::admission) fn with_activation(self, activation: Activation) -> Self {
        Self::new(activation, &self.shared.variables, self.budget)
    }

    /// The value of an expression, or the error message for the client.
    pub(in crate::admission) fn value(
        &mut self,
        expression: &Compiled,
    ) -> Result<Result<Value, String>, BudgetExceeded> {
        let program = match &expression.program {
            Ok(program) => program,
            Err(reason) => return Ok(Err(format!("compilation error: {reason}"))),
        };
        let mut meter = self.shared.activation.meter();
        let result = program.evaluate(&self.shared.scope(self.shared.variables.len(), 0), &mut meter);
        let cost = meter.spent().saturating_add(self.shared.uncharged_cost.swap(0, Ordering::Relaxed));
        self.budget.charge(cost).map_err(|_| BudgetExceeded)?;
        Ok(result.map_err(|error| format!("expression '{}' resulted in error: {error}", expression.source)))
    }
}

// === impl Shared ===

impl Shared {
    fn scope(self: &Arc<Self>, visible: usize, depth: usize) -> Scope<'_> {
        Scope { shared: self, variables: LazyVariables { shared: Arc::downgrade(self), visible, depth } }
    }

    /// The value of the variable at index `index`.
    fn variable(self: &Arc<Self>, index: usize, depth: usize) -> Result<Value, Error> {
        let (Some(variable), Some(value)) = (self.variables.get(index), self.values.get(index)) else {
            return Err(Error::no_such_overload());
        };
        value.get_or_init(|| self.compute(variable, index, depth)).clone()
    }

    fn compute(self: &Arc<Self>, variable: &Variable, index: usize, depth: usize) -> Result<Value, Error> {
        if depth == MAX_NESTING {
            // An error in a variable that is never used is ignored.
            (0..index).for_each(|earlier| drop(self.variable(earlier, depth + 1)));
        }
        let failure = |action: &str, reason: &dyn std::fmt::Display| {
            Error::evaluate(format!("composited variable {} fails to {action}: {reason}", quote(&variable.name)))
        };
        let program = variable.expression.program.as_ref().map_err(|reason| failure("compile", reason))?;
        let mut meter = self.activation.meter();
        let value = program.evaluate(&self.scope(index, depth + 1), &mut meter);
        self.uncharged_cost.fetch_add(meter.spent(), Ordering::Relaxed);
        value.map_err(|error| failure("evaluate", &error))
    }
}

impl Variables for Scope<'_> {
    fn get(&self, name: &str) -> Option<Value> {
        match name {
            "variables" => Some(Value::Fields(Arc::new(self.variables.clone()))),
            name => self.shared.activation.value(name),
        }
    }
}

impl Fields for LazyVariables {
    fn get(&self, field: &str, _: &mut Meter) -> Option<Result<Value, Error>> {
        let shared = self.shared.upgrade()?;
        let index = shared.variables.get(..self.visible)?.iter().rposition(|variable| variable.name == field)?;
        Some(shared.variable(index, self.depth))
    }
}
