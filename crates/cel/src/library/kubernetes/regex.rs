//! Regular expressions: `text.find('[0-9]+')`.

use regex_automata::meta::Regex;

use crate::error::Error;
use crate::estimate::Range;
use crate::function::{CostFn, Estimate, Function, cost};
use crate::library::standard::INTRINSIC;
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

const SEARCH_COST: CostFn = |sizes| match sizes {
    [text, pattern, ..] => cost::regex_match(*text, *pattern),
    _ => 1,
};

/// Each character may be a separate match.
const FIND_ESTIMATE: Estimate = |args| match args {
    [text, pattern, ..] => {
        let range = Range {
            min: cost::regex_match(text.size.min, pattern.size.min),
            max: cost::regex_match(text.size.max, pattern.size.max),
        };
        (range, Some(Range { min: 0, max: text.size.max }))
    }
    _ => (Range::UNKNOWN, None),
};

pub(super) fn functions() -> Vec<Function> {
    use Type::{Int, String};
    let strings = Type::list(String);
    vec![
        Function::new("find")
            .member(&[String, String], String, INTRINSIC)
            .with_regex_search(find)
            .with_cost(SEARCH_COST)
            .with_estimate(FIND_ESTIMATE),
        Function::new("findAll")
            .member(&[String, String], strings.clone(), INTRINSIC)
            .with_regex_search(find_all)
            .with_cost(SEARCH_COST)
            .with_estimate(FIND_ESTIMATE)
            .member(&[String, String, Int], strings, INTRINSIC)
            .with_regex_search(find_all)
            .with_cost(SEARCH_COST)
            .with_estimate(FIND_ESTIMATE),
    ]
}

/// `text.find(pattern)`
fn find(pattern: Result<&Regex, Error>, args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::String(text), _] => {
            Ok(Value::from(require_valid(pattern)?.find(&**text).map_or("", |found| &text[found.range()])))
        }
        _ => Err(Error::no_such_overload()),
    }
}

/// `text.findAll(pattern)`, `text.findAll(pattern, limit)`
fn find_all(pattern: Result<&Regex, Error>, args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let (text, limit) = match args {
        [Value::String(text), _] => (text, usize::MAX),
        [Value::String(text), _, Value::Int(limit)] => (text, usize::try_from(*limit).unwrap_or(usize::MAX)),
        _ => return Err(Error::no_such_overload()),
    };
    // Each search may read the whole rest of the text.
    let matches = require_valid(pattern)?
        .find_iter(&**text)
        .take(limit)
        .map(|found| meter.count_iteration().map(|()| text[found.range()].into()));
    Ok(Value::list(matches.collect::<Result<_, _>>()?))
}

fn require_valid(pattern: Result<&Regex, Error>) -> Result<&Regex, Error> {
    pattern.map_err(|error| Error::evaluate(format!("Illegal regex: {error}")))
}
