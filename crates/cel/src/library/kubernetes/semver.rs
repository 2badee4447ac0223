//! Versions: `semver('1.2.3').isGreaterThan(semver('1.2.0'))` ([semver.org](https://semver.org)).

use std::cmp::Ordering;

use trireme_machinery::go::quote;

use super::READ_COST;
use super::quantity::ordering_value;
use crate::error::Error;
use crate::function::Function;
use crate::types::Type;
use crate::value::{Named, Value};

const NAME: &str = "kubernetes.Semver";

/// A version. Build metadata is ignored.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    numbers: [u64; 3],
    /// The pre-release identifiers.
    pre_release: Vec<Identifier>,
}

/// Numeric identifiers sort before alphanumeric ones.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identifier {
    Numeric(u64),
    Alphanumeric(String),
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let is_release = |version: &Self| version.pre_release.is_empty();
        let numbers = self.numbers.cmp(&other.numbers);
        numbers.then(is_release(self).cmp(&is_release(other))).then_with(|| self.pre_release.cmp(&other.pre_release))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Named for Version {
    fn type_name(&self) -> &'static str {
        NAME
    }
}

pub(super) fn functions() -> Vec<Function> {
    let version = Type::opaque(NAME);
    let (target, pair) = (std::slice::from_ref(&version), [version.clone(), version.clone()]);
    vec![
        Function::new("semver")
            .global(&[Type::String], version.clone(), |args, _| parse_args(args).map(Value::opaque))
            .with_cost(READ_COST)
            .global(&[Type::String, Type::Bool], version.clone(), |args, _| parse_args(args).map(Value::opaque))
            .with_cost(READ_COST),
        Function::new("isSemver")
            .global(&[Type::String], Type::Bool, |args, _| Ok(Value::Bool(parse_args(args).is_ok())))
            .with_cost(READ_COST)
            .global(&[Type::String, Type::Bool], Type::Bool, |args, _| Ok(Value::Bool(parse_args(args).is_ok())))
            .with_cost(READ_COST),
        Function::new("isGreaterThan").member(&pair, Type::Bool, |args, _| Ok(compare(args)?.is_gt().into())),
        Function::new("isLessThan").member(&pair, Type::Bool, |args, _| Ok(compare(args)?.is_lt().into())),
        Function::new("compareTo").member(&pair, Type::Int, |args, _| compare(args).map(ordering_value)),
        Function::new("major").member(target, Type::Int, |args, _| component(args, 0)),
        Function::new("minor").member(target, Type::Int, |args, _| component(args, 1)),
        Function::new("patch").member(target, Type::Int, |args, _| component(args, 2)),
    ]
}

/// The value of `semver(text)`.
pub fn semver(text: &str) -> Result<Value, Error> {
    parse(text).map(Value::opaque).map_err(Error::evaluate)
}

fn compare(args: &[Value]) -> Result<Ordering, Error> {
    match args {
        [a, b] => Ok(a.as_opaque::<Version>()?.cmp(b.as_opaque()?)),
        _ => Err(Error::no_such_overload()),
    }
}

fn component(args: &[Value], index: usize) -> Result<Value, Error> {
    let version: &Version = args.first().ok_or_else(Error::no_such_overload)?.as_opaque()?;
    Ok(Value::Int(version.numbers[index].cast_signed()))
}

/// Parses a version. With normalization, also accepts a leading `v` and missing components.
fn parse_args(args: &[Value]) -> Result<Version, Error> {
    let version = match args {
        [Value::String(text)] | [Value::String(text), Value::Bool(false)] => parse(text),
        [Value::String(text), Value::Bool(true)] => normalize(text).and_then(|text| parse(&text)),
        _ => return Err(Error::no_such_overload()),
    };
    version.map_err(Error::evaluate)
}

fn parse(text: &str) -> Result<Version, String> {
    if text.is_empty() {
        return Err("Version string empty".to_owned());
    }
    let parts: Vec<&str> = text.splitn(3, '.').collect();
    let [major, minor, rest] = parts[..] else { return Err("No Major.Minor.Patch elements found".to_owned()) };
    let (major, minor) = (parse_number(major, "major", "Major")?, parse_number(minor, "minor", "Minor")?);
    let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, build)| (rest, Some(build)));
    let (patch, pre_release) =
        rest.split_once('-').map_or((rest, None), |(patch, pre_release)| (patch, Some(pre_release)));
    let numbers = [major, minor, parse_number(patch, "patch", "Patch")?];
    let pre_release = pre_release
        .into_iter()
        .flat_map(|pre_release| pre_release.split('.'))
        .map(parse_identifier)
        .collect::<Result<_, _>>()?;
    for identifier in build.into_iter().flat_map(|build| build.split('.')) {
        if identifier.is_empty() {
            return Err("Build meta data is empty".to_owned());
        }
        if !is_identifier(identifier) {
            return Err(format!("Invalid character(s) found in build meta data {}", quote(identifier)));
        }
    }
    Ok(Version { numbers, pre_release })
}

fn is_identifier(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

fn has_leading_zero(text: &str) -> bool {
    text.len() > 1 && text.starts_with('0')
}

fn parse_number(text: &str, name: &str, capitalized: &str) -> Result<u64, String> {
    let quoted = quote(text);
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("Invalid character(s) found in {name} number {quoted}"));
    }
    if has_leading_zero(text) {
        return Err(format!("{capitalized} number must not contain leading zeroes {quoted}"));
    }
    let reason = if text.is_empty() { "invalid syntax" } else { "value out of range" };
    text.parse().map_err(|_| format!("strconv.ParseUint: parsing {quoted}: {reason}"))
}

fn parse_identifier(text: &str) -> Result<Identifier, String> {
    let quoted = quote(text);
    if text.is_empty() {
        return Err("Prerelease is empty".to_owned());
    }
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        let reason = format!("Invalid character(s) found in prerelease {quoted}");
        return if is_identifier(text) { Ok(Identifier::Alphanumeric(text.to_owned())) } else { Err(reason) };
    }
    if has_leading_zero(text) {
        return Err(format!("Numeric PreRelease version must not contain leading zeroes {quoted}"));
    }
    text.parse()
        .map(Identifier::Numeric)
        .map_err(|_| format!("strconv.ParseUint: parsing {quoted}: value out of range"))
}

/// Normalizes `v1.02` to `1.2.0`.
fn normalize(text: &str) -> Result<String, String> {
    let strip_zeros = |part: &str| match part.trim_start_matches('0') {
        // If no digit follows the zeros, keep one of them.
        rest if rest.len() < part.len() && !rest.starts_with(|c: char| c.is_ascii_digit()) => format!("0{rest}"),
        rest => rest.to_owned(),
    };
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text.splitn(3, '.').map(strip_zeros).collect();
    if parts.len() < 3 {
        if parts.last().is_some_and(|last| last.contains(['+', '-'])) {
            return Err("short version cannot contain PreRelease/Build meta data".to_owned());
        }
        parts.resize(3, "0".to_owned());
    }
    Ok(parts.join("."))
}
