//! Regular expressions in Go's syntax.
//!
//! A short pattern can compile to megabytes (`\pL{200}`), and compiling is much slower than matching, so all patterns
//! share one cache of a fixed size.

use std::hash::RandomState;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use hashlink::LinkedHashMap;
use regex_automata::meta::Regex;
use regex_automata::util::syntax;

use crate::error::Error;

/// The maximum size of one compiled pattern, in bytes.
const MAX_COMPILED_SIZE: usize = 32 << 20;
/// The size of one pattern's search cache, in bytes. It is counted as fully used.
const SEARCH_CACHE_BYTES: usize = 128 << 10;
/// The cache's capacity, in bytes.
const CACHE_CAPACITY_BYTES: usize = 256 << 20;

/// A compiled pattern or its error. Errors are cached too, since they take as long to compute.
type Compiled = Result<Arc<Regex>, Error>;

/// A cache of at most `capacity` bytes, which evicts the least recently used pattern first.
struct Cache {
    capacity: usize,
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    /// The most recently used is last.
    patterns: LinkedHashMap<String, Compiled, RandomState>,
    bytes: usize,
}

impl Cache {
    fn new(capacity: usize) -> Self {
        Self { capacity, entries: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn compile(&self, pattern: &str) -> Compiled {
        if let Some(cached) = self.lock().patterns.to_back(pattern) {
            return cached.clone();
        }
        let compiled = build(pattern);
        let mut entries = self.lock();
        // Another thread may have compiled it meanwhile.
        if !entries.patterns.contains_key(pattern) {
            entries.bytes += entry_size(pattern, &compiled);
            entries.patterns.insert(pattern.to_owned(), compiled.clone());
        }
        while entries.bytes > self.capacity
            && let Some((pattern, evicted)) = entries.patterns.pop_front()
        {
            entries.bytes -= entry_size(&pattern, &evicted);
        }
        compiled
    }
}

fn entry_size(pattern: &str, compiled: &Compiled) -> usize {
    SEARCH_CACHE_BYTES + pattern.len() + compiled.as_ref().map_or(pattern.len(), |regex| regex.memory_usage())
}

/// Compiles a regular expression in Go's syntax.
///
/// # Errors
/// The pattern is invalid, or takes more than 32 MiB.
pub fn compile(pattern: &str) -> Result<Arc<Regex>, Error> {
    static CACHE: LazyLock<Cache> = LazyLock::new(|| Cache::new(CACHE_CAPACITY_BYTES));
    CACHE.compile(pattern)
}

fn build(pattern: &str) -> Compiled {
    let limits = Regex::config().nfa_size_limit(Some(MAX_COMPILED_SIZE)).hybrid_cache_capacity(SEARCH_CACHE_BYTES);
    let syntax = syntax::Config::new().octal(pattern.contains(r"\0"));
    Regex::builder().configure(limits).syntax(syntax).build(&translate(pattern)).map(Arc::new).map_err(|error| {
        let reason = error.syntax_error().map_or_else(|| "expression too large".to_owned(), ToString::to_string);
        let reason = reason.lines().last().unwrap_or_default().trim_start_matches("error: ");
        Error::evaluate(format!("error parsing regexp: {reason}: `{pattern}`"))
    })
}

/// Translates a Go pattern into the regex crate's syntax. In Go, `\d` and similar classes are ASCII-only, and classes
/// do not nest.
fn translate(pattern: &str) -> String {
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
                Some(literal @ ('<' | '>')) => out.push(literal),
                Some('Q') if !in_class => {
                    while let Some(quoted) = characters.next() {
                        if quoted == '\\' && characters.next_if_eq(&'E').is_some() {
                            break;
                        }
                        out.push_str(&regex::escape(&quoted.to_string()));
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
                // A leading `]` does not close the class.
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
            '{' if !in_class && !is_repetition(characters.clone()) => out.push_str(r"\{"),
            '&' | '~' if in_class => out.extend(['\\', character]),
            other => out.push(other),
        }
    }
    out
}

/// Whether a repetition count follows a `{`: `3}`, `3,}`, `3,5}`. If not, Go treats the brace as a literal.
fn is_repetition(mut rest: impl Iterator<Item = char>) -> bool {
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

    #[test]
    fn patterns_have_go_semantics() {
        for (pattern, text, is_match) in [
            (r"^\d+$", "12", true),
            (r"^\d+$", "१२", false),
            (r"^[\w.-]+$", "a.b-c_1", true),
            (r"^\w+$", "é", false),
            (r"\bcat\b", "a cat!", true),
            ("^[[a]+$", "[a[", true),
            ("^[]a]+$", "]a", true),
            ("^[^]a]+$", "bc", true),
            ("^[[:alpha:]&&]+$", "a&", true),
            // The pattern for a tag in AWS's CRDs.
            (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,256}$", "größe 1", true),
            ("^a.c$", "abc", true),
            (r"^{\p{Lu}{2}}$", "{AB}", true),
        ] {
            assert_eq!(compile(pattern).unwrap().is_match(text), is_match, "{pattern}");
        }
        assert!(compile("(").unwrap_err().to_string().starts_with("error parsing regexp: "));
    }

    /// The message is Go's, although Go's limit is higher.
    #[test]
    fn rejects_oversized_patterns() {
        let pattern = r"\p{L}{1,1000}";
        let expected = format!("error parsing regexp: expression too large: `{pattern}`");
        assert_eq!(compile(pattern).unwrap_err().to_string(), expected);
    }

    #[test]
    fn cache_is_bounded_and_admits_new_patterns() {
        // Room for three small patterns and not for four.
        let cache = Cache::new(4 * SEARCH_CACHE_BYTES);
        for pattern in ["a", "a", "b", "c", "a", "d"] {
            cache.compile(pattern).unwrap();
        }
        assert_eq!(
            ["a", "b", "c", "d"].map(|pattern| cache.lock().patterns.contains_key(pattern)),
            [true, false, true, true]
        );
    }
}
