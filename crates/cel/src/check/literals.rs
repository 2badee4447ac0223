//! Validates literals: constant arguments of functions, and lists and maps of mixed types.

use crate::ast::{Expr, Item, Kind};
use crate::error::Error;
use crate::library::{self, formatting::Piece};
use crate::source::Issues;
use crate::value::Value;

/// Reports invalid literal arguments of `duration`, `timestamp`, `matches` and `format`, and lists and maps of mixed
/// types, which are allowed only if `formatted`.
pub(super) fn check(expr: &Expr, formatted: bool, issues: &mut Issues) {
    if let Kind::Call(call) = &expr.kind
        && let ("format", Some(target), [args]) = (&*call.function, &call.target, call.args.as_slice())
        && let (Kind::Literal(Value::String(format)), Kind::List(args)) = (&target.kind, &args.kind)
    {
        format_fits(expr.at, format, args, issues);
    }
    if let Kind::Call(call) = &expr.kind
        && let Some(arg) = call.args.first()
        && let Kind::Literal(Value::String(text)) = &arg.kind
    {
        let good = match &*call.function {
            "duration" => library::duration(text).is_ok(),
            "timestamp" => library::timestamp(text).is_ok(),
            "matches" => crate::pattern(text).is_ok(),
            _ => true,
        };
        if !good {
            issues.add(arg.at, format!("invalid {} argument", call.function));
        }
    }
    match &expr.kind {
        Kind::List(items) if !formatted => same(items.iter().map(|item| (&item.value, item.optional)), issues),
        Kind::Map(entries) if !formatted => {
            same(entries.iter().map(|entry| (&entry.key, false)), issues);
            same(entries.iter().map(|entry| (&entry.value, entry.optional)), issues);
        }
        _ => {}
    }
    let formatted = formatted || matches!(&expr.kind, Kind::Call(call) if &*call.function == "format");
    expr.children(&mut |child| check(child, formatted, issues));
}

/// Rejects an expression with a literal pattern that is not a valid regular expression.
pub(crate) fn patterns(expr: &Expr) -> Result<(), Error> {
    let mut read = Ok(());
    expr.children(&mut |child| {
        if read.is_ok() {
            read = patterns(child);
        }
    });
    read?;
    let Kind::Call(call) = &expr.kind else { return Ok(()) };
    let resolved = call.resolved.as_ref();
    let searches = resolved.is_some_and(|(function, _)| function.overloads.iter().any(|one| one.search.is_some()));
    let mut args = call.target.as_deref().into_iter().chain(&call.args);
    match args.nth(1).map(|arg| &arg.kind) {
        Some(Kind::Literal(Value::String(text))) if searches => {
            crate::pattern(text).map(drop).map_err(|why| Error::Program(why.to_string().into()))
        }
        _ => Ok(()),
    }
}

/// Reports where a format does not match its arguments.
fn format_fits(at: u32, format: &str, args: &[Item], issues: &mut Issues) {
    let mut clauses = 0;
    for piece in library::formatting::pieces(format, args.len()) {
        match piece {
            Ok(Piece::Text(_)) => {}
            Ok(Piece::Argument(index, clause)) => {
                clauses = index + 1;
                if let Some((arg, why)) = args.get(index).and_then(|arg| Some((arg, clause.refuses(&arg.value.ty)?))) {
                    return issues.add(arg.value.at, why);
                }
            }
            Err(why) => return issues.add(at, why),
        }
    }
    if args.len() > clauses {
        let given = args.len();
        issues.add(at, format!("too many arguments supplied to string.format (expected {clauses}, got {given})"));
    }
}

/// Reports the first value whose type differs from the first value's.
fn same<'e>(mut values: impl Iterator<Item = (&'e Expr, bool)>, issues: &mut Issues) {
    let ty = |(value, optional): (&'e Expr, bool)| value.ty.unwrap_optional().filter(|_| optional).unwrap_or(&value.ty);
    let Some(first) = values.next().map(ty) else { return };
    if let Some(other) = values.find(|value| ty(*value) != first) {
        issues.add(other.0.at, format!("expected type '{first}' but found '{}'", ty(other)));
    }
}
