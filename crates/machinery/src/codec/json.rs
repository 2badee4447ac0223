//! A JSON parser that accepts and rejects the same texts as Go's `encoding/json`, with the same errors.
//!
//! It keeps its own stack, so nesting costs only heap memory.

use std::borrow::Cow;

use serde_json::map::Entry;
use serde_json::{Map, Number, Value};

use super::StrictError;
use super::json_scan::unescaped_len;
use super::{MAX_DEPTH, MAX_RETAINED_DEPTH, Parsed};
use crate::Error;
use crate::go::quote_byte;

/// The maximum number of duplicate keys to report.
const MAX_DUPLICATES: usize = 100;
/// Limits the work spent on formatting their paths, since a key may repeat many times under a very long one.
const MAX_PATH_WORK: usize = 1 << 20;

/// Parses one JSON value.
pub fn parse(body: &[u8]) -> Result<Parsed, Error> {
    let text = str::from_utf8(body).ok();
    Parser { body, text, at: 0, stack: Vec::new(), duplicates: Vec::new(), path_work: 0, too_deep: false }.run()
}

/// The name of a value's type in Go's errors.
pub fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// An unclosed list or map.
enum Frame {
    List(Vec<Value>),
    Map { map: Map<String, Value>, key: String },
}

struct Parser<'a> {
    body: &'a [u8],
    /// The same bytes if all of them are UTF-8, so that no string has to be checked again.
    text: Option<&'a str>,
    at: usize,
    stack: Vec<Frame>,
    duplicates: Vec<StrictError>,
    /// The work spent so far on the paths of duplicates, in steps and bytes.
    path_work: usize,
    too_deep: bool,
}

impl<'a> Parser<'a> {
    fn run(mut self) -> Result<Parsed, Error> {
        loop {
            // A value starts here; a list or a map that is not empty is opened and its first value starts.
            let mut value = match self.value()? {
                Some(value) => value,
                None => continue,
            };
            // A value ended here; lists and maps that end with it are closed.
            loop {
                self.skip_space();
                let next = match self.stack.pop() {
                    None => return self.finish(value),
                    Some(Frame::List(mut list)) => {
                        list.push(value);
                        match self.peek() {
                            Some(b']') => self.limit_depth(Value::Array(list)),
                            Some(b',') => {
                                self.stack.push(Frame::List(list));
                                self.at += 1;
                                break;
                            }
                            _ => return Err(self.unexpected("after array element")),
                        }
                    }
                    Some(Frame::Map { mut map, key }) => {
                        match map.entry(key) {
                            Entry::Vacant(entry) => _ = entry.insert(value),
                            Entry::Occupied(mut entry) => {
                                self.record_duplicate(entry.key());
                                entry.insert(value);
                            }
                        }
                        match self.peek() {
                            Some(b'}') => self.limit_depth(Value::Object(map)),
                            Some(b',') => {
                                self.at += 1;
                                self.skip_space();
                                let key = self.key()?;
                                self.stack.push(Frame::Map { map, key });
                                break;
                            }
                            _ => return Err(self.unexpected("after object key:value pair")),
                        }
                    }
                };
                self.at += 1;
                value = next;
            }
        }
    }

    fn finish(self, value: Value) -> Result<Parsed, Error> {
        if self.at < self.body.len() {
            return Err(self.unexpected("after top-level value"));
        }
        Ok(Parsed { value, duplicates: self.duplicates, too_deep: self.too_deep })
    }

    /// Returns a closed list or map, unless it is nested too deeply.
    fn limit_depth(&mut self, value: Value) -> Value {
        if self.stack.len() < MAX_RETAINED_DEPTH {
            return value;
        }
        self.too_deep = true;
        Value::Null
    }

    /// Parses a value that needs no stack, or opens a container and returns `None`.
    fn value(&mut self) -> Result<Option<Value>, Error> {
        self.skip_space();
        let value = match self.peek() {
            Some(b'"') => Value::String(self.string()?),
            Some(b't') => self.literal("true", Value::Bool(true))?,
            Some(b'f') => self.literal("false", Value::Bool(false))?,
            Some(b'n') => self.literal("null", Value::Null)?,
            Some(b'-' | b'0'..=b'9') => self.number()?,
            Some(b'[') => {
                self.check_depth()?;
                self.at += 1;
                self.skip_space();
                if self.peek() == Some(b']') {
                    self.at += 1;
                    return Ok(Some(Value::Array(Vec::new())));
                }
                self.stack.push(Frame::List(Vec::new()));
                return Ok(None);
            }
            Some(b'{') => {
                self.check_depth()?;
                self.at += 1;
                self.skip_space();
                if self.peek() == Some(b'}') {
                    self.at += 1;
                    return Ok(Some(Value::Object(Map::new())));
                }
                let key = self.key()?;
                self.stack.push(Frame::Map { map: Map::new(), key });
                return Ok(None);
            }
            _ => return Err(self.unexpected("looking for beginning of value")),
        };
        Ok(Some(value))
    }

    fn check_depth(&self) -> Result<(), Error> {
        if self.stack.len() >= MAX_DEPTH { Err(self.unexpected("exceeded max depth")) } else { Ok(()) }
    }

    #[inline]
    fn key(&mut self) -> Result<String, Error> {
        if self.peek() != Some(b'"') {
            return Err(self.unexpected("looking for beginning of object key string"));
        }
        let key = self.string()?;
        self.skip_space();
        if self.peek() != Some(b':') {
            return Err(self.unexpected("after object key"));
        }
        self.at += 1;
        Ok(key)
    }

    fn literal(&mut self, word: &str, value: Value) -> Result<Value, Error> {
        for (i, expected) in word.bytes().enumerate() {
            if self.peek() != Some(expected) {
                debug_assert!(i > 0, "the caller matched the first byte");
                let context = format!("in literal {word} (expecting '{}')", char::from(expected));
                return Err(self.unexpected_in_literal(&context));
            }
            self.at += 1;
        }
        Ok(value)
    }

    fn number(&mut self) -> Result<Value, Error> {
        let start = self.at;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        match self.peek() {
            Some(b'0') => self.at += 1,
            Some(b'1'..=b'9') => self.skip_digits(),
            _ => return Err(self.unexpected_in_literal("in numeric literal")),
        }
        let mut is_integer = true;
        if self.peek() == Some(b'.') {
            is_integer = false;
            self.at += 1;
            self.expect_digits("after decimal point in numeric literal")?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            is_integer = false;
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.expect_digits("in exponent of numeric literal")?;
        }
        let text = self.text_since(start);
        if is_integer {
            if let Ok(number) = text.parse::<i64>() {
                return Ok(number.into());
            }
            if let Ok(number) = text.parse::<u64>() {
                return Ok(number.into());
            }
        }
        text.parse()
            .ok()
            .and_then(Number::from_f64)
            .map(Value::Number)
            .ok_or_else(|| Error::Json(format!("json: cannot unmarshal number {text} into Go value of type float64")))
    }

    fn expect_digits(&mut self, context: &str) -> Result<(), Error> {
        if !self.peek().is_some_and(|b| b.is_ascii_digit()) {
            return Err(self.unexpected_in_literal(context));
        }
        self.skip_digits();
        Ok(())
    }

    fn skip_digits(&mut self) {
        while self.peek().is_some_and(|b| b.is_ascii_digit()) {
            self.at += 1;
        }
    }

    #[inline]
    fn string(&mut self) -> Result<String, Error> {
        self.at += 1;

        // Nearly all strings have no escapes.
        let end = self.at + unescaped_len(&self.body[self.at..]);
        if self.body.get(end) == Some(&b'"')
            && let Some(text) = self.text.and_then(|text| text.get(self.at..end))
        {
            self.at = end + 1;
            return Ok(text.to_owned());
        }
        self.string_with_escapes()
    }

    fn string_with_escapes(&mut self) -> Result<String, Error> {
        let mut text = self.unescaped_part().into_owned();
        loop {
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(text);
                }
                Some(b'\\') => {
                    self.at += 1;
                    text.push(self.escape()?);
                    text.push_str(&self.unescaped_part());
                }
                _ => return Err(self.unexpected("in string literal")),
            }
        }
    }

    /// Reads a string up to its end or its next escape.
    fn unescaped_part(&mut self) -> Cow<'a, str> {
        let start = self.at;
        self.at += unescaped_len(&self.body[start..]);
        self.text_since(start)
    }

    /// The text up to the current position. As in Go, invalid bytes become the replacement character.
    #[inline]
    fn text_since(&self, start: usize) -> Cow<'a, str> {
        match self.text.and_then(|text| text.get(start..self.at)) {
            Some(text) => Cow::Borrowed(text),
            None => String::from_utf8_lossy(&self.body[start..self.at]),
        }
    }

    fn escape(&mut self) -> Result<char, Error> {
        let c = match self.peek() {
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(c @ (b'\\' | b'/' | b'"')) => char::from(c),
            Some(b'u') => {
                self.at += 1;
                return self.unicode();
            }
            _ => return Err(self.unexpected_in_literal("in string escape code")),
        };
        self.at += 1;
        Ok(c)
    }

    /// A lone surrogate decodes to the replacement character.
    fn unicode(&mut self) -> Result<char, Error> {
        let high = self.hex4()?;
        if (0xd800..0xdc00).contains(&high) && self.body[self.at..].starts_with(b"\\u") {
            let checkpoint = self.at;
            self.at += 2;
            let low = self.hex4()?;
            if (0xdc00..0xe000).contains(&low) {
                let code = 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00);
                return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            self.at = checkpoint;
        }
        Ok(char::from_u32(high).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn hex4(&mut self) -> Result<u32, Error> {
        let mut code = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|b| char::from(b).to_digit(16));
            let Some(digit) = digit else {
                return Err(self.unexpected_in_literal("in \\u hexadecimal character escape"));
            };
            code = code * 16 + digit;
            self.at += 1;
        }
        Ok(code)
    }

    fn peek(&self) -> Option<u8> {
        self.body.get(self.at).copied()
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    /// The error for an unexpected character or end of input.
    #[cold]
    fn unexpected(&self, context: &str) -> Error {
        match self.peek() {
            Some(byte) => Error::Json(format!("invalid character {} {context}", quote_byte(byte))),
            None => Error::Json("unexpected end of JSON input".to_owned()),
        }
    }

    /// Like `unexpected`, but inside a literal, where Go reports the end of input as a space.
    fn unexpected_in_literal(&self, context: &str) -> Error {
        Error::Json(format!("invalid character {} {context}", quote_byte(self.peek().unwrap_or(b' '))))
    }

    fn record_duplicate(&mut self, key: &str) {
        if self.duplicates.len() >= MAX_DUPLICATES || self.path_work > MAX_PATH_WORK {
            return;
        }
        let mut path = String::new();
        for frame in &self.stack {
            match frame {
                Frame::List(list) => path.push_str(&format!("[{}]", list.len())),
                Frame::Map { key, .. } => push_key(&mut path, key),
            }
        }
        push_key(&mut path, key);
        self.path_work += self.stack.len() + path.len();
        let violation = StrictError::DuplicateField(path);
        if !self.duplicates.contains(&violation) {
            self.duplicates.push(violation);
        }
    }
}

fn push_key(path: &mut String, key: &str) {
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(key);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn error(body: &[u8]) -> String {
        parse(body).unwrap_err().to_string()
    }

    #[test]
    fn errors_match_go() {
        for (body, message) in [
            (&b""[..], "unexpected end of JSON input"),
            (b"{nope", "invalid character 'n' looking for beginning of object key string"),
            (b"{\"a\":01}", "invalid character '1' after object key:value pair"),
            (b"{\"a\":1.}", "invalid character '}' after decimal point in numeric literal"),
            (b"{\"a\":1e}", "invalid character '}' in exponent of numeric literal"),
            (b"{\"a\":-}", "invalid character '}' in numeric literal"),
            (b"{\"a\":tru}", "invalid character '}' in literal true (expecting 'e')"),
            (b"{\"a\":nul", "invalid character ' ' in literal null (expecting 'l')"),
            (b"{\"a\" 1}", "invalid character '1' after object key"),
            (b"{\"a\":1 \"b\"}", "invalid character '\"' after object key:value pair"),
            (b"[1 2]", "invalid character '2' after array element"),
            (b"{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            (b"[1,]", "invalid character ']' looking for beginning of value"),
            (b"{\"a\":\"\x01\"}", "invalid character '\\x01' in string literal"),
            (b"{\"a\":\"\\x\"}", "invalid character 'x' in string escape code"),
            (b"{\"a\":\"\\u12g4\"}", "invalid character 'g' in \\u hexadecimal character escape"),
            (b"{\"a\":\"", "unexpected end of JSON input"),
            (b"{\"a\":\"\\", "invalid character ' ' in string escape code"),
            (b"\xff", "invalid character '\u{ff}' looking for beginning of value"),
            (b"{\"a\":1}}", "invalid character '}' after top-level value"),
            (b"{'a':1}", "invalid character '\\'' looking for beginning of object key string"),
            (b"\x00", "invalid character '\\x00' looking for beginning of value"),
        ] {
            assert_eq!(error(body), message, "{}", String::from_utf8_lossy(body));
        }
    }

    #[test]
    fn parses_strings_and_numbers() {
        let parsed =
            parse(br#" {"a":"\ud83d\ude00\ud800x\u00e9\n\/","b":[1,-2,18446744073709551615,1.5,1e3,null,true]} "#)
                .unwrap();
        assert_eq!(
            parsed.value,
            json!({"a": "\u{1f600}\u{fffd}x\u{e9}\n/", "b": [1, -2, 18446744073709551615u64, 1.5, 1e3, null, true]})
        );
        assert_eq!(parse(b"\"\xff\"").unwrap().value, json!("\u{fffd}"));
    }

    #[test]
    fn duplicate_keys_are_reported_once() {
        let parsed = parse(br#"{"a":1,"a":2,"a":3,"b":[{},{"c":{"d":1,"d":2}}]}"#).unwrap();
        assert_eq!(parsed.value, json!({"a": 3, "b": [{}, {"c": {"d": 2}}]}));
        assert_eq!(
            crate::codec::messages(&parsed.duplicates),
            ["duplicate field \"a\"", "duplicate field \"b[1].c.d\""]
        );
    }

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert_eq!(error(nested(MAX_DEPTH + 1).as_bytes()), "invalid character '[' exceeded max depth");
        let deepest = parse(nested(MAX_DEPTH).as_bytes()).unwrap();
        assert!(deepest.too_deep);
        assert_eq!(
            deepest.value.to_string(),
            format!("{}null{}", "[".repeat(MAX_RETAINED_DEPTH), "]".repeat(MAX_RETAINED_DEPTH))
        );
        let at_limit = parse(nested(MAX_RETAINED_DEPTH).as_bytes()).unwrap();
        assert!(!at_limit.too_deep);
        assert_eq!(at_limit.value.clone().to_string(), nested(MAX_RETAINED_DEPTH));
    }

    proptest! {
        #[test]
        fn serde_output_round_trips(text in "\\PC{0,20}", number in any::<i64>(), float in -1e9f64..1e9) {
            let value = json!({"text": text.clone(), text: [number, float, {"nested": {}}]});
            prop_assert_eq!(parse(value.to_string().as_bytes()).unwrap().value, value);
        }

        #[test]
        fn never_panics(body in prop::collection::vec(prop::sample::select(b"{}[]\",:\\u019e-+.tfn \x00\xff".to_vec()), 0..40)) {
            let accepted = parse(&body).is_ok();
            let lossy = String::from_utf8_lossy(&body).into_owned();
            // serde_json rejects lone surrogates and out-of-range numbers, which are not syntax errors.
            if let Err(serde_error) = serde_json::from_str::<Value>(&lossy) {
                let is_syntax_error = !serde_error.to_string().contains("surrogate") && !serde_error.to_string().contains("out of range")
                    && !serde_error.to_string().contains("hex escape");
                prop_assert!(!accepted || !is_syntax_error, "accepted {}, but serde_json fails with: {}", lossy, serde_error);
            } else {
                prop_assert!(accepted, "rejected valid JSON: {}", lossy);
            }
        }
    }
}
