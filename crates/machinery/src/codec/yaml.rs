//! Parses YAML as Kubernetes does: YAML 1.1 scalars (`yes`, `017`), anchors and merge keys, and only the first
//! document.

use std::collections::HashMap;

use granit_parser::{ErrorKind, Event, Options, Parser, ScalarStyle, ScanError, StrInput, Tag};
use serde_json::{Map, Value};

use super::StrictError;
use super::resolve::{self, Scalar};
use super::{MAX_DEPTH, MAX_RETAINED_DEPTH, Parsed, json};
use crate::Error;
use crate::go::json as go_json;

pub use super::yaml_writer::write;

/// The total size in bytes of the copies for anchors and aliases, so that a small body cannot expand without bound.
const MAX_COPIED_BYTES: usize = 32 << 20;
/// The maximum number of duplicate keys to report.
const MAX_DUPLICATES: usize = 100;
/// A value's approximate overhead, excluding its text.
const VALUE_BYTES: usize = 64;

/// Parses the first document of a YAML stream.
pub fn parse(body: &[u8]) -> Result<Parsed, Error> {
    // Most clients send JSON, which is also YAML. Its duplicates are reported by line below.
    if body.first() == Some(&b'{')
        && let Ok(parsed) = json::parse(body)
        && parsed.duplicates.is_empty()
    {
        return Ok(parsed);
    }
    let text = std::str::from_utf8(body).map_err(|_| Error::Yaml("yaml: invalid leading UTF-8 octet".to_owned()))?;
    Composer::default().run(text)
}

/// Returns the event parser for a text.
pub(super) fn events(text: &str) -> Parser<'_, StrInput<'_>> {
    let mut options = Options::default();
    // `Composer::open` enforces the depth limit, with Kubernetes' message.
    (options.flow_nesting_limit, options.block_nesting_limit) = (2 * MAX_DEPTH, 2 * MAX_DEPTH);
    options.block_scalar_eof_without_line_feed = true;
    options.set_emit_comments(false);
    Parser::new_from_str_with_options(text, options)
}

pub(super) fn excessive_aliasing() -> Error {
    Error::Yaml("yaml: document contains excessive aliasing".to_owned())
}

/// An unclosed list or map.
struct Frame {
    anchor: usize,
    container: Container,
    line: usize,
}

enum Container {
    List(Vec<Value>),
    Map { map: Map<String, Value>, merged: Vec<Map<String, Value>>, key: Option<Key> },
}

enum Key {
    Name(String),
    /// `<<`: the map that follows is merged in.
    Merge,
}

#[derive(Default)]
struct Composer {
    stack: Vec<Frame>,
    anchors: HashMap<usize, (Value, Extent)>,
    /// The total size of the copies made for anchors and aliases.
    copied_bytes: usize,
    duplicates: Vec<(usize, String)>,
    too_deep: bool,
}

impl Composer {
    fn run(mut self, text: &str) -> Result<Parsed, Error> {
        let mut parser = events(text);
        let mut root = Value::Null;
        while let Some(next) = parser.next_event() {
            let (event, span) = next.map_err(|error| scan_error(&error))?;
            let line = span.start.line();
            let document = match event {
                Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                    let is_merge_key = matches!(style, ScalarStyle::Plain { .. })
                        && text == "<<"
                        && tag.is_none()
                        && self.expects_key();
                    if is_merge_key {
                        self.set_merge_key()
                    } else {
                        self.finish(scalar(&text, style, tag.as_deref())?, anchor, line)?
                    }
                }
                Event::Alias { anchor_id: id, .. } => {
                    let aliased = self.resolve_alias(id)?;
                    self.finish(aliased, 0, line)?
                }
                Event::SequenceStart { anchor_id: anchor, .. } => {
                    self.open(Container::List(Vec::new()), anchor, line)?
                }
                Event::MappingStart { anchor_id: anchor, .. } => {
                    self.open(Container::Map { map: Map::new(), merged: Vec::new(), key: None }, anchor, line)?
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.close()?,
                Event::DocumentEnd { .. } | Event::StreamEnd { .. } => break,
                _ => None,
            };
            if let Some(document) = document {
                root = document;
            }
        }
        let duplicates =
            if self.duplicates.is_empty() { Vec::new() } else { vec![StrictError::DuplicateYamlKeys(self.duplicates)] };
        Ok(Parsed { value: root, duplicates, too_deep: self.too_deep })
    }

    fn expects_key(&self) -> bool {
        matches!(self.stack.last(), Some(Frame { container: Container::Map { key: None, .. }, .. }))
    }

    fn set_merge_key(&mut self) -> Option<Value> {
        if let Some(Frame { container: Container::Map { key, .. }, .. }) = self.stack.last_mut() {
            *key = Some(Key::Merge);
        }
        None
    }

    fn open(&mut self, container: Container, anchor: usize, line: usize) -> Result<Option<Value>, Error> {
        if self.stack.len() >= MAX_DEPTH {
            return Err(Error::Yaml(format!("yaml: exceeded max depth of {MAX_DEPTH}")));
        }
        if self.expects_key() {
            let go_type = if matches!(container, Container::List(_)) {
                "[]interface {}"
            } else {
                "map[interface {}]interface {}"
            };
            return Err(Error::YamlKey(format!("{go_type}{{}}")));
        }
        self.stack.push(Frame { anchor, container, line });
        Ok(None)
    }

    fn close(&mut self) -> Result<Option<Value>, Error> {
        let Some(frame) = self.stack.pop() else { return Ok(None) };
        let value = match frame.container {
            Container::List(list) => Value::Array(list),
            Container::Map { mut map, merged, .. } => {
                for (key, value) in merged.into_iter().flatten() {
                    map.entry(key).or_insert(value);
                }
                Value::Object(map)
            }
        };
        let value = if self.stack.len() < MAX_RETAINED_DEPTH {
            value
        } else {
            self.too_deep = true;
            Value::Null
        };
        self.finish(value, frame.anchor, frame.line)
    }

    /// Adds a complete value to the open container, or returns it as the document.
    fn finish(&mut self, value: Value, anchor: usize, line: usize) -> Result<Option<Value>, Error> {
        if anchor != 0 {
            let extent = Extent::measure(&value);
            charge(&mut self.copied_bytes, extent)?;
            self.anchors.insert(anchor, (value.clone(), extent));
        }
        match self.stack.last_mut().map(|frame| &mut frame.container) {
            None => return Ok(Some(value)),
            Some(Container::List(list)) => list.push(value),
            Some(Container::Map { map, merged, key }) => match key.take() {
                None => *key = Some(Key::Name(key_name(&value)?)),
                Some(Key::Merge) => merge(merged, value)?,
                Some(Key::Name(name)) => {
                    if self.duplicates.len() < MAX_DUPLICATES && map.contains_key(&name) {
                        self.duplicates.push((line, name.clone()));
                    }
                    map.insert(name, value);
                }
            },
        }
        Ok(None)
    }

    fn resolve_alias(&mut self, id: usize) -> Result<Value, Error> {
        let Some((value, extent)) = self.anchors.get(&id) else {
            return Err(Error::Yaml("yaml: anchor value contains itself".to_owned()));
        };
        if self.stack.len() + extent.depth > MAX_RETAINED_DEPTH {
            return Err(Error::Yaml(format!("yaml: exceeded max depth of {MAX_RETAINED_DEPTH}")));
        }
        charge(&mut self.copied_bytes, *extent)?;
        Ok(value.clone())
    }
}

/// Counts a copy that is about to be made.
fn charge(copied_bytes: &mut usize, extent: Extent) -> Result<(), Error> {
    *copied_bytes += extent.bytes;
    if *copied_bytes > MAX_COPIED_BYTES {
        return Err(excessive_aliasing());
    }
    Ok(())
}

fn merge(merged: &mut Vec<Map<String, Value>>, value: Value) -> Result<(), Error> {
    let invalid_merge = || Error::Yaml("yaml: map merge requires map or sequence of maps as the value".to_owned());
    match value {
        Value::Object(map) => merged.push(map),
        Value::Array(list) => {
            for item in list {
                match item {
                    Value::Object(map) => merged.push(map),
                    _ => return Err(invalid_merge()),
                }
            }
        }
        _ => return Err(invalid_merge()),
    }
    Ok(())
}

/// How much memory a value takes, and how deep it is.
#[derive(Clone, Copy, Default)]
struct Extent {
    bytes: usize,
    depth: usize,
}

impl Extent {
    fn measure(value: &Value) -> Self {
        let mut extent = Self::default();
        let mut stack = vec![(value, 0)];
        while let Some((value, depth)) = stack.pop() {
            extent.bytes += VALUE_BYTES;
            extent.depth = extent.depth.max(depth);
            match value {
                Value::String(text) => extent.bytes += text.len(),
                Value::Array(list) => stack.extend(list.iter().map(|value| (value, depth + 1))),
                Value::Object(map) => {
                    extent.bytes += map.keys().map(|key| VALUE_BYTES + key.len()).sum::<usize>();
                    stack.extend(map.values().map(|value| (value, depth + 1)));
                }
                _ => {}
            }
        }
        extent
    }
}

fn key_name(value: &Value) -> Result<String, Error> {
    Ok(match value {
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Null => {
            return Err(Error::Yaml("unsupported map key of type: %!s(<nil>), key: <nil>, value: <nil>".to_owned()));
        }
        other => return Err(Error::YamlKey(go_json(other))),
    })
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, Error> {
    let core_tag = tag.and_then(Tag::core_suffix);
    let tag_mismatch = |found: &str, expected: &str| Error::YamlTag(format!("!!{found} `{text}` as a !!{expected}"));
    let resolved = match (core_tag, style) {
        (Some("str"), _) => return Ok(text.into()),
        (None, _) if tag.is_some() => return Ok(text.into()),
        (None, ScalarStyle::Plain { .. }) | (Some(_), _) => match resolve::plain(text) {
            Scalar::Value(value) => value,
            Scalar::Unsupported(name) => return Err(Error::Yaml(format!("json: unsupported value: {name}"))),
        },
        (None, _) => return Ok(text.into()),
    };
    let found = match &resolved {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "int",
        _ => "str",
    };
    match core_tag {
        Some(expected) if expected != found && !(expected == "float" && found == "int") => {
            Err(tag_mismatch(found, expected))
        }
        _ => Ok(resolved),
    }
}

/// Translates the parser's error into the message of Kubernetes' YAML library.
fn scan_error(error: &ScanError) -> Error {
    let line = error.marker().line();
    // That library counts lines from zero for parser errors and from one for scanner errors, and omits the number of
    // the first line.
    let (message, is_scanner_error) = match error.kind() {
        ErrorKind::MappingValueNotAllowed | ErrorKind::FlowMappingValueAdjacentCollection => {
            ("mapping values are not allowed in this context".to_owned(), true)
        }
        ErrorKind::BlockSequenceEntryNotAllowed | ErrorKind::BlockEntryInFlowCollection => {
            ("block sequence entries are not allowed in this context".to_owned(), true)
        }
        ErrorKind::UnexpectedCharacter { .. }
        | ErrorKind::TabNotAllowed
        | ErrorKind::TabInBlockIndentation
        | ErrorKind::TabInIndentation => ("found character that cannot start any token".to_owned(), true),
        ErrorKind::UnclosedQuotedScalar => ("found unexpected end of stream".to_owned(), true),
        ErrorKind::UnknownQuotedScalarEscape => ("found unknown escape character".to_owned(), true),
        ErrorKind::InvalidSimpleKey | ErrorKind::SimpleKeyExpected => ("could not find expected ':'".to_owned(), true),
        ErrorKind::ExpectedBlockMappingKey => ("did not find expected key".to_owned(), false),
        ErrorKind::ExpectedNodeContent => ("did not find expected node content".to_owned(), false),
        ErrorKind::ExpectedBlockSequenceEntry => ("did not find expected '-' indicator".to_owned(), false),
        ErrorKind::ExpectedFlowSequenceSeparator | ErrorKind::UnclosedFlowCollection { open: '[' } => {
            ("did not find expected ',' or ']'".to_owned(), false)
        }
        ErrorKind::ExpectedFlowMappingSeparator | ErrorKind::UnclosedFlowCollection { .. } => {
            ("did not find expected ',' or '}'".to_owned(), false)
        }
        ErrorKind::ExpectedDocumentStart => ("did not find expected <document start>".to_owned(), false),
        ErrorKind::UnknownAnchor => ("unknown anchor referenced".to_owned(), false),
        ErrorKind::UndeclaredTagHandle => ("found undefined tag handle".to_owned(), false),
        ErrorKind::UnsupportedYamlMajorVersion => ("found incompatible YAML document".to_owned(), false),
        _ => (error.info(), true),
    };
    let line = if is_scanner_error && line > 1 { line } else { line.saturating_sub(1) };
    Error::Yaml(if line == 0 { format!("yaml: {message}") } else { format!("yaml: line {line}: {message}") })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn value(text: &str) -> Value {
        parse(text.as_bytes()).unwrap().value
    }

    fn error(text: &str) -> String {
        parse(text.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn plain_scalars_follow_yaml_1_1() {
        assert_eq!(
            value(
                "a: 0x1F\nb: 0o17\nc: 017\nd: 1_000\ne: .5\nf: yes\ng: ~\ni: 1e3\nk: 0b11\nl: 12345678901234567890\nj: on\no: 'y'\np: 1.0\nq: +5\ns: -0\nt: 10.96.0.1\nu: 1Gi\nv: 2026-01-01\nw:"
            ),
            json!({"a": 31, "b": 15, "c": 15, "d": 1000, "e": 0.5, "f": true, "g": null, "i": 1000, "k": 3,
                   "l": 12345678901234567890u64, "j": true, "o": "y", "p": 1, "q": 5, "s": 0, "t": "10.96.0.1",
                   "u": "1Gi", "v": "2026-01-01", "w": null})
        );
        assert_eq!(value(""), Value::Null);
        assert_eq!(value("a: 1\n---\nb: 2"), json!({"a": 1}));
        assert_eq!(value("1: a\ntrue: b\n1.5: c"), json!({"1": "a", "true": "b", "1.5": "c"}));
    }

    #[test]
    fn structures_anchors_and_merges() {
        assert_eq!(
            value("x: &a {k: v, l: 0}\nw:\n  <<: *a\n  l: 1\nz: [*a, {}]\nt: |\n  one\n  two\nu: >-\n  three\n  four"),
            json!({"x": {"k": "v", "l": 0}, "w": {"k": "v", "l": 1}, "z": [{"k": "v", "l": 0}, {}], "t": "one\ntwo\n", "u": "three four"})
        );
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for i in 1..9 {
            let list = vec![format!("*a{}", i - 1); 10].join(", ");
            bomb += &format!("a{i}: &a{i} [{list}]\n");
        }
        assert_eq!(error(&bomb), "yaml: document contains excessive aliasing");
    }

    #[test]
    fn errors_match_upstream() {
        assert_eq!(error("a: b: c"), "yaml: mapping values are not allowed in this context");
        assert_eq!(error("a: 1\n b: 2"), "yaml: line 2: mapping values are not allowed in this context");
        assert_eq!(error("a:\n\t- b"), "yaml: line 2: found character that cannot start any token");
        assert_eq!(
            error("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n data: x"),
            "yaml: line 4: did not find expected key"
        );
        assert_eq!(error("a: 'x"), "yaml: found unexpected end of stream");
        assert_eq!(error("a: \"\\q\""), "yaml: found unknown escape character");
        assert_eq!(error("a: .nan"), "json: unsupported value: NaN");
        assert_eq!(error("a: !!int x"), "yaml: cannot decode !!str `x` as a !!int");
    }

    #[test]
    fn duplicate_keys_are_reported_with_their_line() {
        let parsed = parse(b"apiVersion: v1\ndata:\n  a: 'x'\n  a: 'y'\n").unwrap();
        assert_eq!(parsed.value, json!({"apiVersion": "v1", "data": {"a": "y"}}));
        assert_eq!(
            crate::codec::messages(&parsed.duplicates),
            ["yaml: unmarshal errors:\n  line 4: key \"a\" already set in map"]
        );
        let parsed = parse(b"{\"a\": 1,\n\"a\": 2}").unwrap();
        assert_eq!(
            crate::codec::messages(&parsed.duplicates),
            ["yaml: unmarshal errors:\n  line 2: key \"a\" already set in map"]
        );
    }

    #[test]
    fn output_round_trips() {
        let object = json!({"a": "yes", "b": "1", "c": "", "d": [], "e": {}, "f": [1, {"x": "y", "z": ["w", [2]]}],
            "g": "two\nlines\n", "h": " lead", "i": "a: b", "j": "x # y", "k": "- z", "l": null, "m": 1.5, "n": true,
            "o": "tab\there", "p": "~", "q": "2026-01-01T00:00:00Z", "r": "0x1F", "s": "\u{e9}", "t": "no newline\nat end",
            "10": "key", "null": "word", "u": "*a", "v": "'q'", "w": "\"dq\"", "x": "end:", "y": "%d", "z": "@a",
            "multi": {"deep": {"deeper": [{"a": 1, "b": [{"c": 2}]}]}}});
        let text = write(&object);
        assert_eq!(value(&text), object, "{text}");
    }

    #[test]
    fn alias_expansion_is_limited_by_size() {
        let long = "x".repeat(1 << 20);
        let aliases = format!("a: &a {long}\nb: [{}]", ["*a"; 40].join(", "));
        let anchors = format!("a: {}{long}{}", "&a [".repeat(40), "]".repeat(40));
        for bomb in [aliases, anchors] {
            assert_eq!(error(&bomb), "yaml: document contains excessive aliasing");
        }
    }

    #[test]
    fn depth_limit_matches_json() {
        let lists = |depth: usize, inner: &str| format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth));
        assert_eq!(value(&lists(300, "1")).to_string(), lists(300, "1"));
        assert_eq!(error(&lists(MAX_DEPTH + 1, "1")), "yaml: exceeded max depth of 10000");
        let doubled = format!("a: &a {}\nb: {}", lists(600, "1"), lists(600, "*a"));
        assert!(error(&doubled).contains("exceeded max depth"));
    }

    /// Matches libyaml, of which Kubernetes' parser is a port.
    #[test]
    fn block_scalar_at_eof_gets_no_trailing_newline() {
        assert_eq!(value("a: |\n  text"), json!({"a": "text"}));
    }
}
