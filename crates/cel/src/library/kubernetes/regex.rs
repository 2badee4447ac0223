//! Regular expressions: `text.find('[0-9]+')`, and how all functions read them.

use std::sync::{Arc, OnceLock};

use ::regex::{Error as Unfit, Regex, RegexBuilder};

use crate::error::Error;
use crate::estimate::Range;
use crate::function::{Estimate, Function, Price, price};
use crate::library::standard::BUILT_IN;
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

/// How many bytes an expression may take.
const MOST: usize = 10 << 20;
/// What takes no more is small. A few characters can stand for ten megabytes.
const SMALL: usize = 512 << 10;
/// How many small ones an evaluation keeps. A large one counts as all of them.
const KEPT: usize = 16;

/// An expression that is written out: compiled when it is first searched for, and then kept with its program.
#[derive(Debug, Default)]
pub(crate) struct Written(OnceLock<Result<Regex, Error>>);

/// The expressions that an evaluation made, or why they are none.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    known: Vec<(Arc<str>, Result<Regex, Error>)>,
    /// How many small ones they count as.
    taken: usize,
}

const SEARCH: Price = |sizes| match sizes {
    [text, pattern, ..] => price::matching(*text, *pattern),
    _ => 1,
};

/// Each character may be found by itself.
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
fn find(pattern: Result<&Regex, Error>, args: &[Value]) -> Result<Value, Error> {
    match args {
        [Value::String(text), _] => Ok(Value::from(legal(pattern)?.find(text).map_or("", |found| found.as_str()))),
        _ => Err(Error::no_such_overload()),
    }
}

/// `text.findAll(pattern)`, `text.findAll(pattern, most)`
fn find_all(pattern: Result<&Regex, Error>, args: &[Value]) -> Result<Value, Error> {
    let (text, most) = match args {
        [Value::String(text), _] => (text, usize::MAX),
        [Value::String(text), _, Value::Int(most)] => (text, usize::try_from(*most).unwrap_or(usize::MAX)),
        _ => return Err(Error::no_such_overload()),
    };
    Ok(Value::list(legal(pattern)?.find_iter(text).take(most).map(|found| Value::from(found.as_str())).collect()))
}

fn legal(pattern: Result<&Regex, Error>) -> Result<&Regex, Error> {
    pattern.map_err(|error| if error.is_final() { error } else { Error::evaluate(format!("Illegal regex: {error}")) })
}

// === impl Written ===

impl Written {
    /// The expression; `text` is what is written.
    pub(crate) fn get(&self, text: &str) -> Result<&Regex, Error> {
        self.0.get_or_init(|| compile(text)).as_ref().map_err(Clone::clone)
    }
}

// === impl Patterns ===

impl Patterns {
    /// The expression that `text` is. As upstream has it, compiling one costs nothing beside the search: what ends an evaluation
    /// that makes more and more of them is its deadline.
    pub(crate) fn get(&mut self, text: &Arc<str>, meter: &Meter) -> Result<&Regex, Error> {
        let place = match self.known.iter().position(|(known, _)| known == text) {
            Some(place) => place,
            None => {
                meter.go_on()?;
                let (made, counts) = match within(text, SMALL) {
                    Err(Unfit::CompiledTooBig(_)) => (within(text, MOST), KEPT),
                    made => (made, 1),
                };
                if self.taken + counts > KEPT {
                    *self = Self::default();
                }
                self.taken += counts;
                self.known.push((text.clone(), made.map_err(|unfit| refused(text, &unfit))));
                self.known.len() - 1
            }
        };
        self.known[place].1.as_ref().map_err(Clone::clone)
    }
}

/// The expression that `pattern` is, in the syntax of Go.
pub(crate) fn compile(pattern: &str) -> Result<Regex, Error> {
    within(pattern, MOST).map_err(|unfit| refused(pattern, &unfit))
}

fn within(pattern: &str, most: usize) -> Result<Regex, Unfit> {
    RegexBuilder::new(&translated(pattern)).octal(pattern.contains(r"\0")).size_limit(most).build()
}

fn refused(pattern: &str, unfit: &Unfit) -> Error {
    let why = match unfit {
        Unfit::CompiledTooBig(_) => "expression too large".to_owned(),
        unfit => unfit.to_string(),
    };
    let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ");
    Error::evaluate(format!("error parsing regexp: {why}: `{pattern}`"))
}

/// A pattern of Go's in the syntax of the crate: there `\d` and its like mean ASCII, and a class has no classes inside.
fn translated(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut in_class = false;
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('d') => out.push_str("[0-9]"),
                Some('D') => out.push_str("[^0-9]"),
                Some('s') => out.push_str(r"[\t\n\f\r ]"),
                Some('S') => out.push_str(r"[^\t\n\f\r ]"),
                Some('w') => out.push_str("[0-9A-Za-z_]"),
                Some('W') => out.push_str("[^0-9A-Za-z_]"),
                Some(boundary @ ('b' | 'B')) if !in_class => {
                    out.push_str(r"(?-u:\");
                    out.push(boundary);
                    out.push(')');
                }
                Some(plain @ ('<' | '>')) => out.push(plain),
                Some('Q') if !in_class => {
                    while let Some(quoted) = characters.next() {
                        if quoted == '\\' && characters.next_if_eq(&'E').is_some() {
                            break;
                        }
                        out.push_str(&::regex::escape(&quoted.to_string()));
                    }
                }
                other => {
                    out.push('\\');
                    out.extend(other);
                    // `\p{Greek}`, `\x{2014}`
                    if matches!(other, Some('p' | 'P' | 'x')) {
                        out.extend(characters.next_if_eq(&'{'));
                    }
                }
            },
            '[' if in_class && characters.peek() != Some(&':') => out.push_str(r"\["),
            '[' if !in_class => {
                in_class = true;
                out.push('[');
                out.extend(characters.next_if_eq(&'^'));
                // What comes first does not end the class.
                if characters.next_if_eq(&']').is_some() {
                    out.push_str(r"\]");
                }
            }
            '[' => {
                // `[:alpha:]`, up to its end.
                out.push('[');
                for letter in characters.by_ref() {
                    out.push(letter);
                    if letter == ']' {
                        break;
                    }
                }
            }
            ']' => {
                in_class = false;
                out.push(']');
            }
            '{' if !in_class && !is_count(characters.clone()) => out.push_str(r"\{"),
            '&' | '~' if in_class => out.extend(['\\', character]),
            other => out.push(other),
        }
    }
    out
}

/// Whether a count follows its bracket: `3}`, `3,}`, `3,5}`. In Go the bracket is a character like others if not.
fn is_count(mut rest: impl Iterator<Item = char>) -> bool {
    let (mut digits, mut next) = (0, rest.next());
    while next.is_some_and(|c| c.is_ascii_digit()) {
        (digits, next) = (digits + 1, rest.next());
    }
    if next == Some(',') {
        next = rest.find(|c| !c.is_ascii_digit());
    }
    digits > 0 && next == Some('}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interrupt::Interrupt;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, text, found) in [
            (r"^\d+$", "12", true),
            (r"^\d+$", "१२", false),
            (r"^[\w.-]+$", "a.b-c_1", true),
            (r"^\w+$", "é", false),
            (r"\bcat\b", "a cat!", true),
            ("^[[a]+$", "[a[", true),
            ("^[]a]+$", "]a", true),
            ("^[^]a]+$", "bc", true),
            ("^[[:alpha:]&&]+$", "a&", true),
            ("^a.c$", "abc", true),
            (r"^{\p{Lu}{2}}$", "{AB}", true),
        ] {
            assert_eq!(compile(pattern).unwrap().is_match(text), found, "{pattern}");
        }
        assert!(compile("(").unwrap_err().to_string().starts_with("error parsing regexp: "));
    }

    /// It is said as Go says it, which has room for more.
    #[test]
    fn what_is_too_large_is_refused() {
        let pattern = r"\pL{1000}".repeat(100);
        let large = format!("error parsing regexp: expression too large: `{pattern}`");
        assert_eq!(compile(&pattern).unwrap_err().to_string(), large);
        let mut patterns = Patterns::default();
        assert_eq!(patterns.get(&pattern.into(), &Meter::new(0)).unwrap_err().to_string(), large);
    }

    #[test]
    fn few_large_ones_are_kept() {
        let (mut patterns, meter) = (Patterns::default(), Meter::new(0));
        let mut known = |pattern: String| {
            assert!(patterns.get(&pattern.into(), &meter).is_ok());
            patterns.known.len()
        };
        let small: Vec<usize> = (0..=KEPT).map(|i| known(i.to_string())).collect();
        assert_eq!(small, (1..=KEPT).chain([1]).collect::<Vec<_>>());
        let large: Vec<usize> = (0..3).map(|i| known(format!(r"\pL{{50}}{i}"))).collect();
        assert_eq!((large, known("a".to_owned())), (vec![1, 1, 1], 1));
    }

    /// Nobody need pay for it, but somebody has to wait.
    #[test]
    fn none_is_made_after_the_deadline() {
        let meter = Meter::new(0).interrupted_by(&Interrupt::when(|| true));
        assert!(matches!(Patterns::default().get(&"a".into(), &meter), Err(Error::Interrupted)));
    }
}
