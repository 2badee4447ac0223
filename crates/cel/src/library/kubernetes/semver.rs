//! Versions: `semver('1.2.3').isGreaterThan(semver('1.2.0'))` ([semver.org](https://semver.org)).

use std::cmp::Ordering;

use trireme_machinery::go::quote;

use super::READ;
use super::quantity::order;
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
    before: Vec<Part>,
}

/// Numeric identifiers sort before alphanumeric ones.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Number(u64),
    Word(String),
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let is_release = |version: &Self| version.before.is_empty();
        let numbers = self.numbers.cmp(&other.numbers);
        numbers.then(is_release(self).cmp(&is_release(other))).then_with(|| self.before.cmp(&other.before))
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
    let (own, two) = (std::slice::from_ref(&version), [version.clone(), version.clone()]);
    vec![
        Function::new("semver")
            .global(&[Type::String], version.clone(), |args, _| read(args).map(Value::opaque))
            .priced(READ)
            .global(&[Type::String, Type::Bool], version.clone(), |args, _| read(args).map(Value::opaque))
            .priced(READ),
        Function::new("isSemver")
            .global(&[Type::String], Type::Bool, |args, _| Ok(Value::Bool(read(args).is_ok())))
            .priced(READ)
            .global(&[Type::String, Type::Bool], Type::Bool, |args, _| Ok(Value::Bool(read(args).is_ok())))
            .priced(READ),
        Function::new("isGreaterThan").member(&two, Type::Bool, |args, _| Ok(compared(args)?.is_gt().into())),
        Function::new("isLessThan").member(&two, Type::Bool, |args, _| Ok(compared(args)?.is_lt().into())),
        Function::new("compareTo").member(&two, Type::Int, |args, _| compared(args).map(order)),
        Function::new("major").member(own, Type::Int, |args, _| number(args, 0)),
        Function::new("minor").member(own, Type::Int, |args, _| number(args, 1)),
        Function::new("patch").member(own, Type::Int, |args, _| number(args, 2)),
    ]
}

fn compared(args: &[Value]) -> Result<Ordering, Error> {
    match args {
        [a, b] => Ok(a.as_opaque::<Version>()?.cmp(b.as_opaque()?)),
        _ => Err(Error::no_such_overload()),
    }
}

fn number(args: &[Value], place: usize) -> Result<Value, Error> {
    let version: &Version = args.first().ok_or_else(Error::no_such_overload)?.as_opaque()?;
    Ok(Value::Int(version.numbers[place].cast_signed()))
}

/// Parses a version. With normalization, also accepts a leading `v` and missing components.
fn read(args: &[Value]) -> Result<Version, Error> {
    let version = match args {
        [Value::String(text)] | [Value::String(text), Value::Bool(false)] => parse(text),
        [Value::String(text), Value::Bool(true)] => completed(text).and_then(|text| parse(&text)),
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
    let (major, minor) = (whole(major, "major", "Major")?, whole(minor, "minor", "Minor")?);
    let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, build)| (rest, Some(build)));
    let (patch, before) = rest.split_once('-').map_or((rest, None), |(patch, before)| (patch, Some(before)));
    let numbers = [major, minor, whole(patch, "patch", "Patch")?];
    let before = before.into_iter().flat_map(|before| before.split('.')).map(part).collect::<Result<_, _>>()?;
    for word in build.into_iter().flat_map(|build| build.split('.')) {
        if word.is_empty() {
            return Err("Build meta data is empty".to_owned());
        }
        if !is_word(word) {
            return Err(format!("Invalid character(s) found in build meta data {}", quote(word)));
        }
    }
    Ok(Version { numbers, before })
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

fn has_zeros(text: &str) -> bool {
    text.len() > 1 && text.starts_with('0')
}

fn whole(text: &str, name: &str, capital: &str) -> Result<u64, String> {
    let quoted = quote(text);
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("Invalid character(s) found in {name} number {quoted}"));
    }
    if has_zeros(text) {
        return Err(format!("{capital} number must not contain leading zeroes {quoted}"));
    }
    let why = if text.is_empty() { "invalid syntax" } else { "value out of range" };
    text.parse().map_err(|_| format!("strconv.ParseUint: parsing {quoted}: {why}"))
}

fn part(text: &str) -> Result<Part, String> {
    let quoted = quote(text);
    if text.is_empty() {
        return Err("Prerelease is empty".to_owned());
    }
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        let why = format!("Invalid character(s) found in prerelease {quoted}");
        return if is_word(text) { Ok(Part::Word(text.to_owned())) } else { Err(why) };
    }
    if has_zeros(text) {
        return Err(format!("Numeric PreRelease version must not contain leading zeroes {quoted}"));
    }
    text.parse().map(Part::Number).map_err(|_| format!("strconv.ParseUint: parsing {quoted}: value out of range"))
}

/// Normalizes `v1.02` to `1.2.0`.
fn completed(text: &str) -> Result<String, String> {
    let plain = |part: &str| match part.trim_start_matches('0') {
        // If no digit follows the zeros, keep one of them.
        rest if rest.len() < part.len() && !rest.starts_with(|c: char| c.is_ascii_digit()) => format!("0{rest}"),
        rest => rest.to_owned(),
    };
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text.splitn(3, '.').map(plain).collect();
    if parts.len() < 3 {
        if parts.last().is_some_and(|last| last.contains(['+', '-'])) {
            return Err("short version cannot contain PreRelease/Build meta data".to_owned());
        }
        parts.resize(3, "0".to_owned());
    }
    Ok(parts.join("."))
}
