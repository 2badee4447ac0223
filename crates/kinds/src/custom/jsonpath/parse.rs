//! Parses a path into its steps.

use serde_json::Value;

use super::{JsonPath, Step};

const FILTER: &str = "[?(";
const OPERATORS: [char; 4] = ['!', '<', '>', '='];
const QUOTES: [char; 2] = ['"', '\''];
/// The characters that end a name.
const TERMINATORS: &[char] = &[' ', '\t', '\r', '\n', '.', ',', '[', ']', '$', '@', '{', '}'];

impl JsonPath {
    /// Returns `None` if the text is not a valid path.
    pub(in crate::custom) fn parse(mut text: &str) -> Option<Self> {
        let mut steps = Vec::new();
        loop {
            text = text.trim_start_matches([' ', '@', '$']);
            // A closing brace would continue a template, which columns ignore.
            if text.is_empty() || text.starts_with('}') {
                return Some(Self(steps));
            }
            let (next, rest) = parse_step(text, matches!(steps.last(), Some(Step::Descent)))?;
            steps.push(next);
            text = rest;
        }
    }
}

/// Parses the leading step and returns it with the remaining text.
fn parse_step(text: &str, follows_descent: bool) -> Option<(Step, &str)> {
    if let Some(rest) = text.strip_prefix("..") {
        return (!follows_descent).then_some((Step::Descent, rest));
    }
    if let Some(rest) = text.strip_prefix(FILTER) {
        return parse_filter(rest);
    }
    let is_word = |c: char| c == '_' || c.is_alphanumeric();
    match text.chars().next()? {
        '.' => Some(parse_field(&text[1..])),
        '[' => {
            let (inner, rest) = text[1..].split_once(']')?;
            let members = inner.split(',').map(|member| parse_subscript(member.trim_matches(' ')));
            Some((Step::Union(members.collect::<Option<_>>()?), rest))
        }
        '"' | '\'' => parse_quoted(text).map(|(string, rest)| (Step::Literal(string.into()), rest)),
        first if follows_descent && is_word(first) => Some(parse_field(text)),
        '+' | '-' | '0'..='9' => {
            let rest = text[1..].trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
            let digits = text.strip_suffix(rest)?;
            let number = digits.parse::<i64>().map(Value::from).or_else(|_| digits.parse::<f64>().map(Value::from));
            Some((Step::Literal(number.ok()?), rest))
        }
        first if is_word(first) => {
            let (word, rest) = split_unescaped(text, TERMINATORS);
            Some((word.parse().map(Value::Bool).map_or(Step::Identifier, Step::Literal), rest))
        }
        _ => None,
    }
}

fn parse_field(text: &str) -> (Step, &str) {
    let (name, rest) = split_unescaped(text, TERMINATORS);
    (if name == "*" { Step::Wildcard } else { Step::Field(name.replace('\\', "")) }, rest)
}

/// Parses the contents of brackets. A quoted name is itself a path, so its dots must be escaped too.
fn parse_subscript(text: &str) -> Option<JsonPath> {
    if let Some(name) = text.strip_prefix('\'') {
        return JsonPath::parse(&format!(".{}", name.strip_suffix('\'')?));
    }
    let bound = |text: &str| (!text.is_empty()).then(|| text.parse::<isize>()).transpose().ok();
    let text = if text == "*" { ":" } else { text };
    let (start, end, stride) = match text.split(':').map(bound).collect::<Option<Vec<_>>>()?[..] {
        [Some(-1)] => (Some(-1), None, None),
        [index] => (index, Some(index.unwrap_or(0).saturating_add(1)), None),
        [start, end] => (start, end, None),
        [start, end, stride] => (start, end, stride),
        _ => return None,
    };
    Some(JsonPath(vec![Step::Slice { start: start.unwrap_or(0), end, stride: stride.unwrap_or(1) }]))
}

/// A filter ends at the first unquoted parenthesis, so filters cannot nest.
fn parse_filter(text: &str) -> Option<(Step, &str)> {
    let mut rest = text;
    loop {
        (_, rest) = split_unescaped(rest, &[')', '"', '\'']);
        if !rest.starts_with(QUOTES) {
            break;
        }
        (_, rest) = parse_quoted(rest)?;
    }
    let condition = text.strip_suffix(rest).filter(|condition| !condition.contains(FILTER))?;
    let (left, comparison) = split_unescaped(condition, &OPERATORS);
    let right = comparison.trim_start_matches(OPERATORS);
    let comparison = match comparison.strip_suffix(right)? {
        "" => None,
        operator => Some((operator.to_owned(), JsonPath::parse(right)?)),
    };
    Some((Step::Filter(JsonPath::parse(left)?, comparison), rest.strip_prefix(")]")?))
}

/// Parses the leading string and returns it with the remaining text. Supports the Go escapes that JSON has, and `\'`.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let quote = text.chars().next()?;
    let (inner, rest) = split_unescaped(text.strip_prefix(QUOTES)?, &[quote]);
    let inner = if quote == '"' { inner.to_owned() } else { inner.replace("\\'", "'").replace('"', "\\\"") };
    Some((serde_json::from_str(&format!("\"{inner}\"")).ok()?, rest.strip_prefix(quote)?))
}

/// Splits `text` before the first of `terminators` that no backslash escapes.
fn split_unescaped<'a>(text: &'a str, terminators: &[char]) -> (&'a str, &'a str) {
    let mut escaped = false;
    let end = text.find(|c| {
        let is_end = !escaped && terminators.contains(&c);
        escaped = !escaped && c == '\\';
        is_end
    });
    text.split_at(end.unwrap_or(text.len()))
}
