//! Regular expressions: `text.find('[0-9]+')`.

use regex_automata::meta::Regex;

use crate::error::Error;
use crate::estimate::Range;
use crate::function::{Estimate, Function, Price, price};
use crate::library::standard::BUILT_IN;
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

const SEARCH: Price = |sizes| match sizes {
    [text, pattern, ..] => price::matching(*text, *pattern),
    _ => 1,
};

/// Each character may be a separate match.
const FOUND: Estimate = |known| match known {
    [text, pattern, ..] => {
        let range = Range {
            min: price::matching(text.size.min, pattern.size.min),
            max: price::matching(text.size.max, pattern.size.max),
        };
        (range, Some(Range { min: 0, max: text.size.max }))
    }
    _ => (Range::UNKNOWN, None),
};

pub(super) fn functions() -> Vec<Function> {
    use Type::{Int, String};
    let all = Type::list(String);
    vec![
        Function::new("find")
            .member(&[String, String], String, BUILT_IN)
            .searching(find)
            .priced(SEARCH)
            .estimated(FOUND),
        Function::new("findAll")
            .member(&[String, String], all.clone(), BUILT_IN)
            .searching(find_all)
            .priced(SEARCH)
            .estimated(FOUND)
            .member(&[String, String, Int], all, BUILT_IN)
            .searching(find_all)
            .priced(SEARCH)
            .estimated(FOUND),
    ]
}

/// `text.find(pattern)`
fn find(pattern: Result<&Regex, Error>, args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::String(text), _] => {
            Ok(Value::from(legal(pattern)?.find(&**text).map_or("", |found| &text[found.range()])))
        }
        _ => Err(Error::no_such_overload()),
    }
}

/// `text.findAll(pattern)`, `text.findAll(pattern, most)`
fn find_all(pattern: Result<&Regex, Error>, args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let (text, most) = match args {
        [Value::String(text), _] => (text, usize::MAX),
        [Value::String(text), _, Value::Int(most)] => (text, usize::try_from(*most).unwrap_or(usize::MAX)),
        _ => return Err(Error::no_such_overload()),
    };
    // Each search may read the whole rest of the text.
    let found =
        legal(pattern)?.find_iter(&**text).take(most).map(|found| meter.turn().map(|()| text[found.range()].into()));
    Ok(Value::list(found.collect::<Result<_, _>>()?))
}

fn legal(pattern: Result<&Regex, Error>) -> Result<&Regex, Error> {
    pattern.map_err(|error| Error::evaluate(format!("Illegal regex: {error}")))
}
