//! String functions: version 2 of cel-go's `ext/strings`, with Kubernetes' costs.

use trireme_machinery::go;

use super::lists::charge_traversal;
use crate::error::Error;
use crate::estimate::Range;
use crate::function::{CostFn, Estimate, Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

/// The costs of reading a string, and of reading it and writing another.
const READ_COST: CostFn = |sizes| cost::traverse(first_arg_size(sizes));
const REWRITE_COST: CostFn = |sizes| first_arg_size(sizes).div_ceil(5);
/// For results that are no longer than the input.
const SAME_SIZE: CostFn = first_arg_size;

pub(super) fn functions() -> Vec<Function> {
    use Type::{Int, String};
    let string_list = Type::list(String);
    vec![
        Function::new("charAt").member(&[String, Int], String, |args, _| match args {
            [Value::String(text), Value::Int(index)] => char_at(text, *index),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("indexOf")
            .member(&[String, String], Int, index_of)
            .with_cost(|_| 0)
            .with_estimate(SEARCH_ESTIMATE)
            .member(&[String, String, Int], Int, index_of)
            .with_cost(|_| 0)
            .with_estimate(SEARCH_ESTIMATE),
        Function::new("lastIndexOf")
            .member(&[String, String], Int, last_index_of)
            .with_cost(|_| 0)
            .with_estimate(SEARCH_ESTIMATE)
            .member(&[String, String, Int], Int, last_index_of)
            .with_cost(|_| 0)
            .with_estimate(SEARCH_ESTIMATE),
        Function::new("lowerAscii")
            .member(&[String], String, |args, _| unary(args, str::to_ascii_lowercase))
            .with_cost(READ_COST)
            .with_result_size(SAME_SIZE),
        Function::new("upperAscii")
            .member(&[String], String, |args, _| unary(args, str::to_ascii_uppercase))
            .with_cost(READ_COST)
            .with_result_size(SAME_SIZE),
        Function::new("trim")
            .member(&[String], String, |args, _| unary(args, |text| text.trim().to_owned()))
            .with_cost(READ_COST)
            .with_result_size(SAME_SIZE),
        Function::new("replace")
            .member(&[String, String, String], String, replace)
            .with_cost(REWRITE_COST)
            .with_estimate(REPLACE_ESTIMATE)
            .member(&[String, String, String, Int], String, replace)
            .with_cost(REWRITE_COST)
            .with_estimate(REPLACE_ESTIMATE),
        Function::new("split")
            .member(&[String, String], string_list.clone(), split)
            .with_cost(REWRITE_COST)
            .with_estimate(SPLIT_ESTIMATE)
            .member(&[String, String, Int], string_list.clone(), split)
            .with_cost(REWRITE_COST)
            .with_estimate(SPLIT_ESTIMATE),
        Function::new("substring")
            .member(&[String, Int], String, substring)
            .with_cost(READ_COST)
            .with_result_size(SAME_SIZE)
            .member(&[String, Int, Int], String, substring)
            .with_cost(READ_COST)
            .with_result_size(SAME_SIZE),
        // Its cost is known only once the result is.
        Function::new("join")
            .member(std::slice::from_ref(&string_list), String, join)
            .with_cost(|_| 0)
            .with_estimate(JOIN_ESTIMATE)
            .member(&[string_list, String], String, join)
            .with_cost(|_| 0)
            .with_estimate(JOIN_ESTIMATE),
        Function::new("strings.quote")
            .global(&[String], String, |args, _| unary(args, quote))
            .with_cost(READ_COST)
            .with_result_size(|sizes| first_arg_size(sizes).saturating_mul(2).saturating_add(2)),
    ]
}

/// Kubernetes charges for a searched string by its bytes, but estimates by its characters.
const SEARCH_ESTIMATE: Estimate =
    |args| (args.first().map_or(Range::UNKNOWN, |text| text.size.map(cost::traverse)), None);

/// Each character may be a piece. A literal limit bounds the number of pieces.
const SPLIT_ESTIMATE: Estimate = |args| match args {
    [text, .., last] => {
        let max = last.literal.unwrap_or(text.size.max);
        (text.size.map(|size| size.div_ceil(5)), Some(Range { min: 0, max }))
    }
    _ => (Range::UNKNOWN, None),
};

/// The maximum replaces the shortest match with the longest replacement as often as it fits; the minimum does the
/// opposite.
const REPLACE_ESTIMATE: Estimate = |args| {
    let [text, old, new, ..] = args else { return (Range::UNKNOWN, None) };
    let result_size = |text: u64, old: u64, new: u64, is_bounded_by_input: bool| match old {
        0 => text.saturating_add(1).saturating_mul(new).saturating_add(text),
        _ if is_bounded_by_input => text,
        old => text.div_ceil(old).saturating_mul(new),
    };
    let (old, new) = (old.size, new.size);
    let result = Range {
        min: result_size(text.size.min, old.max, new.min, old.max <= new.min),
        max: result_size(text.size.max, old.min, new.max, new.max <= old.min),
    };
    (text.size.map(|size| size.div_ceil(5)), Some(result))
};

/// All elements, with separators between.
const JOIN_ESTIMATE: Estimate = |args| {
    let Some(list) = args.first() else { return (Range::UNKNOWN, None) };
    let separators = list.size.map(|size| size.saturating_sub(1));
    let separator_size = args.get(1).map_or(Range::exactly(0), |separator| separator.size.times(separators));
    let result = list.size.times(list.item_size.unwrap_or(Range::UNKNOWN)).plus(separator_size);
    (result.map(cost::traverse), Some(result))
};

fn first_arg_size(sizes: &[u64]) -> u64 {
    sizes.first().copied().unwrap_or(1)
}

fn unary(args: &[Value], transform: fn(&str) -> String) -> Result<Value, Error> {
    match args {
        [Value::String(text)] => Ok(Value::string(transform(text))),
        _ => Err(Error::no_such_overload()),
    }
}

fn out_of_range(index: i64) -> Error {
    Error::evaluate(format!("index out of range: {index}"))
}

/// The byte offset of the character at `index`; `None` if the string is too short. The end is a valid offset.
fn byte_offset(text: &str, index: i64) -> Option<usize> {
    let index = usize::try_from(index).ok()?;
    text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(index)
}

/// The number of characters before a byte offset.
fn char_index(text: &str, offset: usize) -> i64 {
    i64::try_from(text[..offset].chars().count()).unwrap_or(i64::MAX)
}

fn char_at(text: &str, index: i64) -> Result<Value, Error> {
    let at = byte_offset(text, index).ok_or_else(|| out_of_range(index))?;
    Ok(Value::string(text[at..].chars().take(1).collect::<String>()))
}

/// `text.indexOf(needle)`, `text.indexOf(needle, from)`
fn index_of(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    charge_traversal(args, meter)?;
    let (text, needle, from) = search_args(args, 0)?;
    let Some(start) = byte_offset(text, from) else {
        // An empty string matches everywhere, at the latest at the end.
        return Ok(Value::Int(if needle.is_empty() { char_index(text, text.len()) } else { -1 }));
    };
    Ok(Value::Int(text[start..].find(needle).map_or(-1, |found| char_index(text, start + found))))
}

/// `text.lastIndexOf(needle)`, `text.lastIndexOf(needle, from)`: the last match that starts at or before `from`.
fn last_index_of(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    charge_traversal(args, meter)?;
    let (text, needle, from) = search_args(args, i64::MAX)?;
    let start = byte_offset(text, from);
    if args.len() == 3 && !needle.is_empty() && start.is_none_or(|start| start == text.len()) {
        return Ok(Value::Int(-1));
    }
    let end = start.map_or(text.len(), |start| start.saturating_add(needle.len()).min(text.len()));
    Ok(Value::Int(text[..text.floor_char_boundary(end)].rfind(needle).map_or(-1, |found| char_index(text, found))))
}

/// Extracts the string, the substring to search for, and the start offset.
fn search_args(args: &[Value], default_from: i64) -> Result<(&str, &str, i64), Error> {
    match args {
        [Value::String(text), Value::String(needle)] => Ok((text, needle, default_from)),
        [Value::String(_), Value::String(_), Value::Int(from)] if *from < 0 => Err(out_of_range(*from)),
        [Value::String(text), Value::String(needle), Value::Int(from)] => Ok((text, needle, *from)),
        _ => Err(Error::no_such_overload()),
    }
}

/// `text.replace(old, new)`, `text.replace(old, new, times)`
fn replace(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let (text, old, new, times) = match args {
        [Value::String(text), Value::String(old), Value::String(new)] => (text, old, new, usize::MAX),
        [Value::String(text), Value::String(old), Value::String(new), Value::Int(times)] => {
            (text, old, new, usize::try_from(*times).unwrap_or(usize::MAX))
        }
        _ => return Err(Error::no_such_overload()),
    };
    let match_count = text.matches(&**old).take(times).count() as u64;
    meter.charge_size(match_count.saturating_mul(new.len() as u64))?;
    Ok(Value::string(text.replacen(&**old, new, times)))
}

/// `text.split(separator)`, `text.split(separator, pieces)`: the last piece has the rest.
fn split(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let (text, separator, pieces) = match args {
        [Value::String(text), Value::String(separator)] => (text, separator, usize::MAX),
        [Value::String(text), Value::String(separator), Value::Int(pieces)] => {
            (text, separator, usize::try_from(*pieces).unwrap_or(usize::MAX))
        }
        _ => return Err(Error::no_such_overload()),
    };
    if pieces == 0 || (text.is_empty() && separator.is_empty()) {
        return Ok(Value::list(Vec::new()));
    }
    if !separator.is_empty() {
        return Ok(Value::list(text.splitn(pieces, &**separator).map(Value::from).collect()));
    }
    let mut rest = &**text;
    let mut characters = Vec::new();
    while let Some(character) = rest.chars().next().filter(|_| characters.len() + 1 < pieces) {
        let (first, tail) = rest.split_at(character.len_utf8());
        characters.push(Value::from(first));
        rest = tail;
    }
    characters.extend((!rest.is_empty()).then(|| Value::from(rest)));
    Ok(Value::list(characters))
}

/// `text.substring(start)`, `text.substring(start, end)`
fn substring(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let find = |text: &str, index: i64| byte_offset(text, index).ok_or_else(|| out_of_range(index));
    match args {
        [Value::String(text), Value::Int(start)] => Ok(Value::from(&text[find(text, *start)?..])),
        [Value::String(_), Value::Int(start), Value::Int(end)] if start > end => {
            Err(Error::evaluate(format!("invalid substring range. start: {start}, end: {end}")))
        }
        [Value::String(text), Value::Int(start), Value::Int(end)] => {
            Ok(Value::from(&text[find(text, *start)?..find(text, *end)?]))
        }
        _ => Err(Error::no_such_overload()),
    }
}

/// `texts.join()`, `texts.join(separator)`
fn join(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let (list, separator) = match args {
        [Value::List(list)] => (list, ""),
        [Value::List(list), Value::String(separator)] => (list, &**separator),
        _ => return Err(Error::no_such_overload()),
    };
    let items = list.iter().map(|item| match item {
        Value::String(text) => Ok(&**text),
        other => Err(Error::evaluate(format!("join: invalid input: {other}"))),
    });
    let texts = items.collect::<Result<Vec<&str>, _>>()?;
    let separators = texts.len().saturating_sub(1) as u64;
    let length =
        texts.iter().fold(separators.saturating_mul(separator.len() as u64), |sum, text| sum + text.len() as u64);
    meter.charge_size(length)?;
    let text = Value::string(texts.join(separator));
    meter.charge(text.size().div_ceil(5))?;
    Ok(text)
}

/// Quotes a string as a CEL literal.
fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for character in text.chars() {
        match character {
            '\u{7}' | '\u{8}' | '\u{c}' | '\n' | '\r' | '\t' | '\u{b}' | '\\' | '"' => {
                let quoted = go::quote(character.encode_utf8(&mut [0; 4]));
                out.push_str(&quoted[1..quoted.len() - 1]);
            }
            other => out.push(other),
        }
    }
    out.push('"');
    out
}
