//! Regular expressions in Go's syntax.
//!
//! A short pattern can compile to megabytes (`\pL{200}`), and compiling is much slower than matching, so all patterns share
//! one cache of a fixed size.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use regex_automata::meta::Regex;
use regex_automata::util::syntax;

use crate::error::Error;

/// The maximum size of one compiled pattern, in bytes.
const LARGEST: usize = 32 << 20;
/// The size of one pattern's search cache, in bytes. It is counted as fully used.
const SCRATCH: usize = 128 << 10;
/// The cache's capacity, in bytes.
const CAPACITY: usize = 256 << 20;

/// A compiled pattern or its error. Errors are cached too, since they take as long to compute.
type Compiled = Result<Arc<Regex>, Error>;

/// The cache of compiled patterns. The oldest are evicted first.
#[derive(Default)]
struct Cache {
    known: HashMap<Arc<str>, Compiled>,
    /// The patterns in insertion order, each with its size in bytes.
    arrivals: VecDeque<(Arc<str>, usize)>,
    bytes: usize,
}

impl Cache {
    fn insert(&mut self, pattern: &str, compiled: Compiled, size: usize) {
        let pattern = Arc::<str>::from(pattern);
        // Two threads may have compiled it concurrently.
        if self.known.insert(pattern.clone(), compiled).is_some() {
            return;
        }
        self.arrivals.push_back((pattern, size));
        self.bytes += size;
        while self.bytes > CAPACITY
            && let Some((oldest, size)) = self.arrivals.pop_front()
        {
            self.known.remove(&oldest);
            self.bytes -= size;
        }
    }
}

/// Compiles a regular expression in Go's syntax.
///
/// # Errors
/// The pattern is invalid, or takes more than 32 MiB.
pub fn compile(pattern: &str) -> Result<Arc<Regex>, Error> {
    static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);
    let cache = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = cache().known.get(pattern) {
        return known.clone();
    }
    let compiled = build(pattern);
    let size = SCRATCH + pattern.len() + compiled.as_ref().map_or(pattern.len(), |regex| regex.memory_usage());
    cache().insert(pattern, compiled.clone(), size);
    compiled
}

fn build(pattern: &str) -> Compiled {
    let limits = Regex::config().nfa_size_limit(Some(LARGEST)).hybrid_cache_capacity(SCRATCH);
    let syntax = syntax::Config::new().octal(pattern.contains(r"\0"));
    Regex::builder().configure(limits).syntax(syntax).build(&translated(pattern)).map(Arc::new).map_err(|error| {
        let why = error.syntax_error().map_or_else(|| "expression too large".to_owned(), ToString::to_string);
        let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ");
        Error::evaluate(format!("error parsing regexp: {why}: `{pattern}`"))
    })
}

/// Translates a Go pattern into the regex crate's syntax. In Go, `\d` and similar classes are ASCII-only, and classes
/// do not nest.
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
            '{' if !in_class && !is_count(characters.clone()) => out.push_str(r"\{"),
            '&' | '~' if in_class => out.extend(['\\', character]),
            other => out.push(other),
        }
    }
    out
}

/// Whether a repetition count follows a `{`: `3}`, `3,}`, `3,5}`. If not, Go treats the brace as a literal.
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
            // The pattern for a tag in AWS's CRDs.
            (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,256}$", "größe 1", true),
            ("^a.c$", "abc", true),
            (r"^{\p{Lu}{2}}$", "{AB}", true),
        ] {
            assert_eq!(compile(pattern).unwrap().is_match(text), found, "{pattern}");
        }
        assert!(compile("(").unwrap_err().to_string().starts_with("error parsing regexp: "));
    }

    /// The message is Go's, although Go's limit is higher.
    #[test]
    fn what_is_too_large_is_refused() {
        let pattern = r"\p{L}{1,1000}";
        let large = format!("error parsing regexp: expression too large: `{pattern}`");
        assert_eq!(compile(pattern).unwrap_err().to_string(), large);
    }

    #[test]
    fn few_large_ones_are_kept() {
        let mut cache = Cache::default();
        let kept = ["a", "a", "b", "c", "d"].map(|pattern| {
            cache.insert(pattern, compile(pattern), CAPACITY / 3);
            cache.known.len()
        });
        assert_eq!(kept, [1, 1, 2, 3, 3]);
    }

    #[test]
    fn what_came_long_ago_keeps_no_new_ones_out() {
        let mut cache = Cache::default();
        (0..1000).for_each(|n| cache.insert(&n.to_string(), compile("a"), CAPACITY / 100));
        assert!((900..1000).all(|n| cache.known.contains_key(&*n.to_string())));
    }
}
