//! Expands macros such as `list.all(x, x > 0)` to comprehensions.

use std::sync::Arc;

use crate::ast::{Access, Expr, Fold, Item, Kind, operator};
use crate::value::Value;

/// The name of a loop's accumulator. No expression can refer to it.
const ACCUMULATOR: &str = "@result";
/// The variable of loops with no iterations.
const UNUSED: &str = "#unused";

/// An error in a macro's arguments, with its position.
type MacroError = (u32, String);

/// Builds the call `name(args)` or `target.name(args)` at `at`, and expands it if it is a macro.
pub(super) fn expand(
    at: u32,
    name: &str,
    target: Option<Expr>,
    mut args: Vec<Expr>,
    bind_enabled: bool,
) -> Result<Expr, MacroError> {
    let Some(target) = target else {
        return match (name, args.len()) {
            ("has", 1) => has(at, args.remove(0)),
            _ => Ok(Expr::call(at, name, args)),
        };
    };
    let expander = Expander { at, target, args };
    match (name, expander.args.len()) {
        ("all" | "exists" | "exists_one" | "existsOne", 2 | 3) => expander.quantifier(name),
        ("map", 2 | 3) | ("filter", 2) => expander.map_or_filter(name == "filter"),
        ("transformList", 3 | 4) => expander.transform(name),
        ("transformMap" | "transformMapEntry", 3 | 4) => expander.transform(name),
        ("optMap" | "optFlatMap", 2) => expander.optional(name),
        ("sortBy", 2) => expander.sort_by(),
        ("bind", 3) if bind_enabled && matches!(&expander.target.kind, Kind::Ident(name) if &**name == "cel") => {
            expander.cel_bind()
        }
        _ => Ok(Expr::method(at, name, expander.target, expander.args)),
    }
}

/// `has(a.b)`: whether the field is present.
fn has(at: u32, arg: Expr) -> Result<Expr, MacroError> {
    match arg.kind {
        Kind::Select { operand, field, access: Access::Value } => {
            Ok(Expr::new(at, Kind::Select { operand, field, access: Access::Has }))
        }
        _ => Err((arg.at, "invalid argument to has() macro".to_owned())),
    }
}

struct Expander {
    at: u32,
    target: Expr,
    args: Vec<Expr>,
}

impl Expander {
    fn call(&self, function: &str, args: Vec<Expr>) -> Expr {
        Expr::call(self.at, function, args)
    }

    fn literal(&self, value: impl Into<Value>) -> Expr {
        Expr::literal(self.at, value.into())
    }

    fn accumulator(&self) -> Expr {
        Expr::ident(self.at, ACCUMULATOR)
    }

    fn list(&self, items: Vec<Expr>) -> Expr {
        Expr::new(self.at, Kind::List(items.into_iter().map(|value| Item { value, optional: false }).collect()))
    }

    /// The one or two variable names at the start of the arguments.
    fn variables(&mut self, count: usize, message: &str) -> Result<(Arc<str>, Option<Arc<str>>), MacroError> {
        let mut names = Vec::with_capacity(count);
        for arg in self.args.drain(..count) {
            let Kind::Ident(name) = arg.kind else { return Err((arg.at, message.to_owned())) };
            if &*name == "__result__" || &*name == ACCUMULATOR {
                return Err((arg.at, "iteration variable overwrites accumulator variable".to_owned()));
            }
            if names.contains(&name) {
                return Err((arg.at, format!("duplicate variable name: {name}")));
            }
            names.push(name);
        }
        let second = (count == 2).then(|| names.pop()).flatten();
        Ok((names.pop().unwrap_or_else(|| UNUSED.into()), second))
    }

    /// Returns the optional filter and the last argument.
    fn filter_and_last(&mut self) -> (Option<Expr>, Expr) {
        let last = self.args.pop().unwrap_or_else(|| self.literal(false));
        (self.args.pop(), last)
    }

    /// `step` where the filter holds, else no change.
    fn filtered(&self, filter: Option<Expr>, step: Expr) -> Expr {
        match filter {
            Some(filter) => self.call(operator::IF, vec![filter, step, self.accumulator()]),
            None => step,
        }
    }

    fn fold(self, names: (Arc<str>, Option<Arc<str>>), init: Expr, condition: Expr, step: Expr, result: Expr) -> Expr {
        let (variable, second) = names;
        let accumulator = ACCUMULATOR.into();
        let range = self.target;
        let fold = Fold { range, variable, second_variable: second, accumulator, init, condition, step, result };
        Expr::new(self.at, Kind::Fold(Box::new(fold)))
    }

    fn quantifier(mut self, name: &str) -> Result<Expr, MacroError> {
        let count = self.args.len() - 1;
        let names = self.variables(count, "argument must be a simple name")?;
        let (_, predicate) = self.filter_and_last();
        let keep_looping = |this: &Self, value| this.call(operator::NOT_STRICTLY_FALSE, vec![value]);
        let (init, condition, step, result) = match name {
            "all" => {
                let condition = keep_looping(&self, self.accumulator());
                let step = self.call(operator::AND, vec![self.accumulator(), predicate]);
                (self.literal(true), condition, step, self.accumulator())
            }
            "exists" => {
                let condition = keep_looping(&self, self.call(operator::NOT, vec![self.accumulator()]));
                let step = self.call(operator::OR, vec![self.accumulator(), predicate]);
                (self.literal(false), condition, step, self.accumulator())
            }
            _ => {
                let updated = self.call(operator::ADD, vec![self.accumulator(), self.literal(1_i64)]);
                let step = self.filtered(Some(predicate), updated);
                let result = self.call(operator::EQUALS, vec![self.accumulator(), self.literal(1_i64)]);
                (self.literal(0_i64), self.literal(true), step, result)
            }
        };
        Ok(self.fold(names, init, condition, step, result))
    }

    /// `map` and `filter`.
    fn map_or_filter(mut self, is_filter: bool) -> Result<Expr, MacroError> {
        let names = self.variables(1, "argument is not an identifier")?;
        let (filter, last) = self.filter_and_last();
        let (filter, item) = if is_filter { (Some(last), Expr::ident(self.at, &names.0)) } else { (filter, last) };
        let updated = self.call(operator::ADD, vec![self.accumulator(), self.list(vec![item])]);
        let step = self.filtered(filter, updated);
        let (init, condition, result) = (self.list(Vec::new()), self.literal(true), self.accumulator());
        Ok(self.fold(names, init, condition, step, result))
    }

    /// `transformList`, `transformMap` and `transformMapEntry`.
    fn transform(mut self, name: &str) -> Result<Expr, MacroError> {
        let names = self.variables(2, "argument must be a simple name")?;
        let (filter, last) = self.filter_and_last();
        let empty =
            if name == "transformList" { self.list(Vec::new()) } else { Expr::new(self.at, Kind::Map(Vec::new())) };
        let updated = match name {
            "transformList" => self.call(operator::ADD, vec![self.accumulator(), self.list(vec![last])]),
            "transformMap" => {
                self.call("cel.@mapInsert", vec![self.accumulator(), Expr::ident(self.at, &names.0), last])
            }
            _ => self.call("cel.@mapInsert", vec![self.accumulator(), last]),
        };
        let step = self.filtered(filter, updated);
        let (condition, result) = (self.literal(true), self.accumulator());
        Ok(self.fold(names, empty, condition, step, result))
    }

    /// `optMap` and `optFlatMap`: transforms an optional's value, if it has one.
    fn optional(mut self, name: &str) -> Result<Expr, MacroError> {
        let message = format!("{name}() variable name must be a simple identifier");
        let (variable, _) = self.variables(1, &message)?;
        let (_, body) = self.filter_and_last();
        let value = Expr::method(self.at, "value", self.target.clone(), Vec::new());
        let mut result = self.bind(&variable, value, body);
        if name == "optMap" {
            result = self.call("optional.of", vec![result]);
        }
        let has_value = Expr::method(self.at, "hasValue", self.target.clone(), Vec::new());
        let none = self.call("optional.none", Vec::new());
        Ok(self.call(operator::IF, vec![has_value, result, none]))
    }

    fn sort_by(mut self) -> Result<Expr, MacroError> {
        const INPUT: &str = "@__sortBy_input__";
        if matches!(self.target.kind, Kind::Literal(_) | Kind::Map(_) | Kind::Struct { .. }) {
            let message = "sortBy can only be applied to a list, identifier, comprehension, call or select expression";
            return Err((self.target.at, message.to_owned()));
        }
        let input = Expr::ident(self.at, INPUT);
        let args = std::mem::take(&mut self.args);
        let keys = Self { at: self.at, target: input.clone(), args }.map_or_filter(false)?;
        let sorted = Expr::method(self.at, "@sortByAssociatedKeys", input, vec![keys]);
        let target = self.target.clone();
        Ok(self.bind(INPUT, target, sorted))
    }

    /// `cel.bind(name, value, result)`
    fn cel_bind(mut self) -> Result<Expr, MacroError> {
        let (name, _) = self.variables(1, "cel.bind() variable names must be simple identifiers")?;
        let (value, result) = self.filter_and_last();
        let value = value.unwrap_or_else(|| self.literal(false));
        Ok(self.bind(&name, value, result))
    }

    /// Binds `name` to `value` in `result`, as a loop with no iterations.
    fn bind(&self, name: &str, value: Expr, result: Expr) -> Expr {
        let fold = Fold {
            range: self.list(Vec::new()),
            variable: UNUSED.into(),
            second_variable: None,
            accumulator: name.into(),
            init: value,
            condition: self.literal(false),
            step: Expr::ident(self.at, name),
            result,
        };
        Expr::new(self.at, Kind::Fold(Box::new(fold)))
    }
}
