//! Function declarations: names, signatures, implementations and costs.

use std::fmt;

use regex_automata::meta::Regex;

use crate::error::Error;
use crate::estimate::Range;
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

/// An overload's implementation. The arguments, target first, have the types of its signature.
///
/// Its [cost](Overload::cost) is already charged. It uses the meter only for cost that the argument sizes do not
/// determine.
pub(crate) type Body = fn(&[Value], &mut Meter) -> Result<Value, Error>;

/// The implementation of an overload whose second argument is a regular expression. It receives the compiled pattern or
/// its error, and all arguments.
pub(crate) type Search = fn(Result<&Regex, Error>, &[Value], &mut Meter) -> Result<Value, Error>;

/// A call's cost from its argument sizes (target first). It must be monotonic, since the same rule applies to an actual
/// call and to an expression's worst case.
pub(crate) type CostFn = fn(&[u64]) -> u64;

/// The estimate for an argument.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ArgEstimate {
    /// Its size.
    pub(crate) size: Range,
    /// The size of each element, if they are strings or bytes.
    pub(crate) item_size: Option<Range>,
    /// Its value, if it is a number literal.
    pub(crate) literal: Option<u64>,
}

/// Estimates a call's cost and result size from its arguments.
pub(crate) type Estimate = fn(&[ArgEstimate]) -> (Range, Option<Range>);

/// A function or an operator.
#[derive(Debug, Clone)]
pub(crate) struct Function {
    /// Its name in expressions: `size`, `ip.isCanonical`, `_+_`.
    pub(crate) name: &'static str,
    /// Its overloads.
    pub(crate) overloads: Vec<Overload>,
}

/// One overload of a function.
#[derive(Clone)]
pub(crate) struct Overload {
    /// Whether it is called as `target.function(…)`.
    pub(crate) is_member: bool,
    /// The parameter types, target first. A [`Type::Param`] matches any type, and the same type wherever it is
    /// repeated.
    pub(crate) params: Vec<Type>,
    /// The result type.
    pub(crate) result: Type,
    /// The implementation.
    pub(crate) body: Body,
    /// The implementation to use instead if it searches for a regular expression.
    pub(crate) regex_search: Option<Search>,
    /// The cost of a call.
    pub(crate) cost: CostFn,
    /// The maximum result size from the argument sizes; `None` if it is unknown or the result has no size.
    pub(crate) result_size: Option<CostFn>,
    /// Upstream's estimate, where it does not follow from `cost`.
    pub(crate) estimate: Option<Estimate>,
}

impl Function {
    /// A function without overloads yet.
    #[must_use]
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, overloads: Vec::new() }
    }

    /// Adds an overload that is called as `function(…)`. It costs 1.
    #[must_use]
    pub(crate) fn global(self, params: &[Type], result: Type, body: Body) -> Self {
        self.add_overload(false, params, result, body)
    }

    /// Adds an overload that is called as `target.function(…)`. It costs 1.
    #[must_use]
    pub(crate) fn member(self, params: &[Type], result: Type, body: Body) -> Self {
        self.add_overload(true, params, result, body)
    }

    /// Makes the last added overload search for the regular expression in its second argument.
    #[must_use]
    pub(crate) fn with_regex_search(mut self, search: Search) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.regex_search = Some(search);
        }
        self
    }

    /// Sets the cost of the overload added last.
    #[must_use]
    pub(crate) fn with_cost(mut self, cost: CostFn) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.cost = cost;
        }
        self
    }

    /// Sets the size of the result of the overload added last.
    #[must_use]
    pub(crate) fn with_result_size(mut self, result_size: CostFn) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.result_size = Some(result_size);
        }
        self
    }

    /// Sets the cost estimate of the overload added last.
    #[must_use]
    pub(crate) fn with_estimate(mut self, estimate: Estimate) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.estimate = Some(estimate);
        }
        self
    }

    /// Whether cel-go derives its cost from the overload that the checker resolved; if several remain, a call costs 1.
    /// The costs of Kubernetes' own functions depend on the name.
    pub(crate) fn has_overload_cost(&self) -> bool {
        self.name.starts_with(['_', '@']) || matches!(self.name, "bytes" | "sort" | "string")
    }

    /// Whether a call stops at the first failing argument, without evaluating the rest. cel-go does so except for
    /// operators, and for functions of up to two arguments that the checker resolved to one overload.
    pub(crate) fn stops_on_arg_error(&self, overload_count: usize, arg_count: usize) -> bool {
        arg_count > 2 || self.name == "format" || (overload_count > 1 && !self.name.starts_with(['_', '@', '!', '-']))
    }

    fn add_overload(mut self, member: bool, params: &[Type], result: Type, body: Body) -> Self {
        let params = params.to_vec();
        let cost: CostFn = |_| 1;
        let overload = Overload {
            is_member: member,
            params,
            result,
            body,
            regex_search: None,
            cost,
            result_size: None,
            estimate: None,
        };
        self.overloads.push(overload);
        self
    }
}

impl fmt::Debug for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overload")
            .field("member", &self.is_member)
            .field("params", &self.params)
            .field("result", &self.result)
            .finish_non_exhaustive()
    }
}

/// Common cost formulas, as in cel-go.
pub(crate) mod cost {
    /// The cost of reading `size` characters or bytes: a tenth each, rounded up.
    #[must_use]
    pub(crate) fn traverse(size: u64) -> u64 {
        size.div_ceil(10)
    }

    /// The cost of matching `text` characters against a regular expression of `pattern` characters.
    #[must_use]
    pub(crate) fn regex_match(text: u64, pattern: u64) -> u64 {
        traverse(text.saturating_add(1)).saturating_mul(pattern.div_ceil(4))
    }
}
