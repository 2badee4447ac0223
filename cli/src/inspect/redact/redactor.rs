//! Replaces secrets in responses, objects and text. No I/O.

use std::{ops::Range, sync::Arc};

use parking_lot::RwLock;
use serde_json::Value;
use trireme_machinery::quantity::Quantity;

use super::{
    CREDENTIAL, REDACTED, credential,
    dictionary::Dictionary,
    log_lines::LogLines,
    names::{self, Names},
};

/// What a word is taken for if it is both a secret and an object's name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Word {
    Name,
    Secret,
}

#[derive(Default)]
pub(crate) struct Redactor {
    pub(super) confidential: Dictionary,
    pub(super) withheld: Dictionary,
    pub(super) names: Arc<RwLock<Names>>,
}

impl Redactor {
    /// Notes the names in a response, which no later redaction changes.
    fn learn_names(&self, response: &Value) {
        self.names.write().learn("", response);
    }

    fn outside_names(&self, text: &str, mut ranges: Vec<Range<usize>>, word: Word) -> Vec<Range<usize>> {
        let names = self.names.read();
        ranges.retain(|range| names.word_around(text, range).is_none_or(|it| it == *range && word == Word::Secret));
        ranges
    }

    fn find_known(&self, text: &str, word: Word) -> Vec<Range<usize>> {
        self.outside_names(text, [self.confidential.find(text), self.confidential.find_fragments(text)].concat(), word)
    }

    /// All searches read the original text: a known value may be the label by which a credential is recognized.
    fn find_confidential(&self, text: &str, word: Word) -> Vec<Range<usize>> {
        let labelled =
            CREDENTIAL.captures_iter(text).map(|found| credential(&found).unwrap_or(found.get_match()).range());
        [self.outside_names(text, labelled.collect(), Word::Secret), self.find_known(text, word)].concat()
    }

    fn find(&self, text: &str, word: Word) -> Vec<Range<usize>> {
        [self.outside_names(text, self.withheld.find(text), Word::Name), self.find_confidential(text, word)].concat()
    }

    pub(crate) fn text(&self, text: &str) -> String {
        replace(text, self.find(text, Word::Name))
    }

    /// Replaces only the remembered secrets, in Trireme's own sentences or in a text whose parts are redacted already.
    pub(crate) fn known(&self, text: &str) -> String {
        replace(text, self.find_known(text, Word::Name))
    }

    /// Also finds a secret that spans several lines with timestamps.
    pub(crate) fn log(&self, log: &str) -> String {
        let lines = LogLines::new(log);
        replace(log, self.find(&lines.output, Word::Secret).into_iter().flat_map(|range| lines.locate(range)).collect())
    }

    /// Redacts a response before the rules of `why` or a chart shorten, split or escape its texts. Names, states and a
    /// container's harmless arguments stay, because the rules compare them.
    pub(crate) fn response(&self, response: &mut Value) {
        self.learn_names(response);
        match response {
            Value::String(log) => *log = self.log(log),
            response => self.field("message", response),
        }
    }

    fn field(&self, key: &str, value: &mut Value) {
        match value {
            Value::String(text) => match key {
                "message" | "note" | "error" => *text = self.text(text),
                "command" | "args" | "value" | "before" | "after" => {
                    *text = replace(text, self.find_confidential(text, Word::Secret))
                }
                _ => {}
            },
            Value::Array(items) => items.iter_mut().for_each(|item| self.field(key, item)),
            // The entries of a ConfigMap, whatever their keys.
            Value::Object(entries) if key == "data" => {
                entries.values_mut().for_each(|entry| self.field("value", entry))
            }
            Value::Object(fields) => fields.iter_mut().for_each(|(key, value)| self.field(key, value)),
            _ => {}
        }
    }

    /// Redacts each string, since YAML would fold and escape them.
    pub(crate) fn value(&self, value: &mut Value) {
        self.learn_names(value);
        self.strings("", value, None);
    }

    /// The outermost field that gives a `word` its meaning decides for all that it contains.
    fn strings(&self, key: &str, value: &mut Value, word: Option<Word>) {
        let word =
            word.or(names::is_free_form(key).then_some(Word::Secret)).or(names::may_name(key).then_some(Word::Name));
        match value {
            Value::String(text) => {
                // A variable or a ConfigMap may hold a kind, today's date or a size, without which a fork could not read
                // the object.
                let is_structural = matches!(key, "apiVersion" | "kind")
                    || text.parse::<jiff::Timestamp>().is_ok()
                    || Quantity::parse(text).is_ok();
                let find = if is_structural { Self::find_confidential } else { Self::find };
                *text = replace(text, find(self, text, word.unwrap_or(Word::Secret)));
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.strings(key, item, word)),
            Value::Object(fields) => fields.iter_mut().for_each(|(key, value)| self.strings(key, value, word)),
            _ => {}
        }
    }
}

fn replace(text: &str, mut ranges: Vec<Range<usize>>) -> String {
    ranges.sort_by_key(|range| range.start);
    let mut redacted = String::new();
    let mut end = 0;
    for range in ranges {
        if range.start >= end {
            redacted.extend([&text[end..range.start], REDACTED]);
        }
        end = end.max(range.end);
    }
    redacted + &text[end..]
}
