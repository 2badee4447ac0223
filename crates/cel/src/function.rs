//! Function declarations: names, signatures, implementations and costs.

use std::fmt;

use regex_automata::meta::Regex;

use crate::error::Error;
use crate::estimate::Range;
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

/// What an overload does with its arguments, the target first. They have the types of its signature.
///
/// Its [price](Overload::price) is paid already; only what costs more than its arguments' sizes tell takes it from the meter.
pub(crate) type Body = fn(&[Value], &mut Meter) -> Result<Value, Error>;

/// What an overload does whose second argument is a regular expression: it is given that, or why it is none, and all arguments.
pub(crate) type Search = fn(Result<&Regex, Error>, &[Value], &mut Meter) -> Result<Value, Error>;

/// What a call costs, by the sizes of its arguments (the target first). It must not fall when a size grows: the same rule
/// prices a call that is made and the dearest call that an expression could make.
pub(crate) type Price = fn(&[u64]) -> u64;

/// What an estimate knows of an argument.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Known {
    /// How much there is of it.
    pub(crate) size: Range,
    /// How much there is of each of its elements, if these are texts or bytes.
    pub(crate) texts: Option<Range>,
    /// The number that is written there, if one is.
    pub(crate) number: Option<u64>,
}

/// What a call may cost, and how large its result may be, by what is known of its arguments.
pub(crate) type Estimate = fn(&[Known]) -> (Range, Option<Range>);

/// A function or an operator.
#[derive(Debug, Clone)]
pub(crate) struct Function {
    /// As an expression calls it: `size`, `ip.isCanonical`, `_+_`.
    pub(crate) name: &'static str,
    /// For which types.
    pub(crate) overloads: Vec<Overload>,
}

/// A function for arguments of certain types.
#[derive(Clone)]
pub(crate) struct Overload {
    /// Whether it is called as `target.function(…)`.
    pub(crate) member: bool,
    /// The types it takes, the target first. [`Type::Param`]s stand for any type, the same one wherever they are repeated.
    pub(crate) params: Vec<Type>,
    /// What it gives.
    pub(crate) result: Type,
    /// What it does.
    pub(crate) body: Body,
    /// What it does instead, if it searches for a regular expression.
    pub(crate) search: Option<Search>,
    /// What it costs.
    pub(crate) price: Price,
    /// How large the result may be, by the sizes of the arguments; none if that is not known, or if it has no size.
    pub(crate) grows: Option<Price>,
    /// Upstream's estimate, where it does not follow from the price.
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
        self.with(false, params, result, body)
    }

    /// Adds an overload that is called as `target.function(…)`. It costs 1.
    #[must_use]
    pub(crate) fn member(self, params: &[Type], result: Type, body: Body) -> Self {
        self.with(true, params, result, body)
    }

    /// Has the overload added last search for the regular expression that its second argument is.
    #[must_use]
    pub(crate) fn searching(mut self, search: Search) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.search = Some(search);
        }
        self
    }

    /// Sets the price of the overload added last.
    #[must_use]
    pub(crate) fn priced(mut self, price: Price) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.price = price;
        }
        self
    }

    /// Sets the size of the result of the overload added last.
    #[must_use]
    pub(crate) fn sized(mut self, grows: Price) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.grows = Some(grows);
        }
        self
    }

    /// Sets what the overload added last is estimated to cost.
    #[must_use]
    pub(crate) fn estimated(mut self, estimate: Estimate) -> Self {
        if let Some(last) = self.overloads.last_mut() {
            last.estimate = Some(estimate);
        }
        self
    }

    /// Whether it is cel-go that prices it, by the overload that the checker found. Where it found several, a call costs 1;
    /// Kubernetes prices its own functions by their names.
    pub(crate) fn is_priced_by_overload(&self) -> bool {
        self.name.starts_with(['_', '@']) || matches!(self.name, "bytes" | "sort" | "string")
    }

    /// Whether a call ends at the first argument that fails, without a look at those behind it. In cel-go that is so but for operators
    /// and for functions of up to two arguments of which the checker left one overload.
    pub(crate) fn stops_early(&self, fitting: usize, args: usize) -> bool {
        args > 2 || self.name == "format" || (fitting > 1 && !self.name.starts_with(['_', '@', '!', '-']))
    }

    fn with(mut self, member: bool, params: &[Type], result: Type, body: Body) -> Self {
        let params = params.to_vec();
        let price: Price = |_| 1;
        let overload = Overload { member, params, result, body, search: None, price, grows: None, estimate: None };
        self.overloads.push(overload);
        self
    }
}

impl fmt::Debug for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overload")
            .field("member", &self.member)
            .field("params", &self.params)
            .field("result", &self.result)
            .finish_non_exhaustive()
    }
}

/// Common prices, as cel-go has them.
pub(crate) mod price {
    /// Reading `size` characters, bytes or elements of text: a tenth each, rounded up.
    #[must_use]
    pub(crate) fn traverse(size: u64) -> u64 {
        size.div_ceil(10)
    }

    /// Matching `text` characters against a regular expression of `pattern` characters.
    #[must_use]
    pub(crate) fn matching(text: u64, pattern: u64) -> u64 {
        traverse(text.saturating_add(1)).saturating_mul(pattern.div_ceil(4))
    }
}
