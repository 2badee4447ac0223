//! Validates literals: constant arguments of functions, and lists and maps of mixed types.

use crate::ast::{Expr, Item, Kind};
use crate::error::Error;
use crate::library::{self, formatting::Piece};
use crate::source::Issues;
use crate::value::Value;

/// Reports invalid literal arguments of `duration`, `timestamp`, `matches` and `format`, and lists and maps of mixed
/// types, which are allowed only inside a `format` call (`in_format`).
pub(super) fn check(expr: &Expr, in_format: bool, issues: &mut Issues) {
    if let Kind::Call(call) = &expr.kind
        && let ("format", Some(target), [args]) = (&*call.function, &call.target, call.args.as_slice())
        && let (Kind::Literal(Value::String(format)), Kind::List(args)) = (&target.kind, &args.kind)
    {
        check_format(expr.at, format, args, issues);
    }
    if let Kind::Call(call) = &expr.kind
        && let Some(arg) = call.args.first()
        && let Kind::Literal(Value::String(text)) = &arg.kind
    {
        let is_valid = match &*call.function {
            "duration" => library::parse_duration(text).is_ok(),
            "timestamp" => library::parse_timestamp(text).is_ok(),
            "matches" => crate::pattern(text).is_ok(),
            _ => true,
        };
        if !is_valid {
            issues.add(arg.at, format!("invalid {} argument", call.function));
        }
    }
    match &expr.kind {
        Kind::List(items) if !in_format => {
            check_same_type(items.iter().map(|item| (&item.value, item.optional)), issues)
        }
        Kind::Map(entries) if !in_format => {
            check_same_type(entries.iter().map(|entry| (&entry.key, false)), issues);
            check_same_type(entries.iter().map(|entry| (&entry.value, entry.optional)), issues);
        }
        _ => {}
    }
    let in_format = in_format || matches!(&expr.kind, Kind::Call(call) if &*call.function == "format");
    expr.for_each_child(&mut |child| check(child, in_format, issues));
}

/// Rejects an expression with a literal pattern that is not a valid regular expression.
pub(crate) fn check_patterns(expr: &Expr) -> Result<(), Error> {
    let mut result = Ok(());
    expr.for_each_child(&mut |child| {
        if result.is_ok() {
            result = check_patterns(child);
        }
    });
    result?;
    let Kind::Call(call) = &expr.kind else { return Ok(()) };
    let resolved = call.resolved.as_ref();
    let takes_regex =
        resolved.is_some_and(|(function, _)| function.overloads.iter().any(|overload| overload.regex_search.is_some()));
    let mut args = call.target.as_deref().into_iter().chain(&call.args);
    match args.nth(1).map(|arg| &arg.kind) {
        Some(Kind::Literal(Value::String(text))) if takes_regex => {
            crate::pattern(text).map(drop).map_err(|reason| Error::Program(reason.to_string().into()))
        }
        _ => Ok(()),
    }
}

/// Reports where a format string does not match its arguments.
fn check_format(at: u32, format: &str, args: &[Item], issues: &mut Issues) {
    let mut clauses = 0;
    for piece in library::formatting::pieces(format, args.len()) {
        match piece {
            Ok(Piece::Text(_)) => {}
            Ok(Piece::Argument(index, clause)) => {
                clauses = index + 1;
                if let Some((arg, reason)) =
                    args.get(index).and_then(|arg| Some((arg, clause.type_error(&arg.value.ty)?)))
                {
                    return issues.add(arg.value.at, reason);
                }
            }
            Err(reason) => return issues.add(at, reason),
        }
    }
    if args.len() > clauses {
        let arg_count = args.len();
        issues.add(at, format!("too many arguments supplied to string.format (expected {clauses}, got {arg_count})"));
    }
}

/// Reports the first value whose type differs from the first value's.
fn check_same_type<'e>(mut values: impl Iterator<Item = (&'e Expr, bool)>, issues: &mut Issues) {
    let ty = |(value, optional): (&'e Expr, bool)| value.ty.unwrap_optional().filter(|_| optional).unwrap_or(&value.ty);
    let Some(first) = values.next().map(ty) else { return };
    if let Some(other) = values.find(|value| ty(*value) != first) {
        issues.add(other.0.at, format!("expected type '{first}' but found '{}'", ty(other)));
    }
}
