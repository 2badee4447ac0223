//! Orders the errors of strict decoding as upstream does.

use std::collections::HashMap;

use trireme_machinery::go;

use super::Text;

const UNKNOWN: &str = "unknown field ";
const DUPLICATE: &str = "duplicate field ";
/// A longer path is not searched for, and its error is listed last. The path would otherwise be rebuilt for every field
/// below it.
const MAX_PATH_LEN: usize = 512;

/// The position of a path in a text.
#[derive(Default)]
struct Position {
    first: Option<usize>,
    again: Option<usize>,
}

/// Orders strict decoding errors as a streaming decoder reports them: by position, and omitting those inside an unknown
/// field.
pub(crate) fn in_order(text: &[u8], duplicates: Vec<String>, unknown: Vec<String>) -> Vec<String> {
    if duplicates.len() + unknown.len() < 2 {
        return duplicates.into_iter().chain(unknown).collect();
    }
    match Text::read(text) {
        Some(text) => text.in_order(duplicates, unknown),
        None => duplicates.into_iter().chain(unknown).collect(),
    }
}

impl Text {
    /// See [`in_order`].
    pub(crate) fn in_order(&self, duplicates: Vec<String>, unknown: Vec<String>) -> Vec<String> {
        let paths = duplicates.iter().chain(&unknown).filter_map(|error| quoted(error));
        let mut positions: HashMap<_, _> = paths.map(|path| (path, Position::default())).collect();
        self.walk(&mut String::new(), &mut 0, &mut positions);
        let skipped: Vec<&str> = unknown.iter().filter_map(|text| path(text, UNKNOWN)).collect();
        let is_reported = |duplicate: &String| {
            let Some(path) = path(duplicate, DUPLICATE) else { return true };
            !skipped.iter().any(|outer| {
                path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            })
        };
        let position = |error: &String| {
            let position = positions.get(quoted(error)?)?;
            position.again.filter(|_| error.starts_with(DUPLICATE)).or(position.first)
        };
        let mut all: Vec<String> =
            duplicates.iter().filter(|text| is_reported(text)).chain(&unknown).cloned().collect();
        all.sort_by_cached_key(|error| position(error).unwrap_or(usize::MAX));
        all
    }

    /// Records the positions of the paths in `positions`, which are quoted as in error messages.
    fn walk(&self, path: &mut String, at: &mut usize, positions: &mut HashMap<&str, Position>) {
        let length = path.len();
        match self {
            Self::Scalar(_) => {}
            Self::List(list) => {
                for (i, item) in list.iter().enumerate() {
                    path.push_str(&format!("[{i}]"));
                    item.walk(path, at, positions);
                    path.truncate(length);
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries.iter().filter(|(key, _)| length + key.len() < MAX_PATH_LEN) {
                    if length > 0 {
                        path.push('.');
                    }
                    path.push_str(key);
                    *at += 1;
                    if let Some(Position { first, again }) = positions.get_mut(go::quote(path).as_str()) {
                        let position = if first.is_none() { first } else { again };
                        position.get_or_insert(*at);
                    }
                    value.walk(path, at, positions);
                    path.truncate(length);
                }
            }
        }
    }
}

/// The path in an error message, with its quotes.
fn quoted(error: &str) -> Option<&str> {
    error.strip_prefix(UNKNOWN).or_else(|| error.strip_prefix(DUPLICATE))
}

/// The path that an error message quotes.
fn path<'a>(error: &'a str, what: &str) -> Option<&'a str> {
    error.strip_prefix(what)?.strip_prefix('"')?.strip_suffix('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(text: &str, duplicates: &[&str], unknown: &[&str]) -> Vec<String> {
        let message = |what: &str, paths: &[&str]| paths.iter().map(|path| format!("{what}\"{path}\"")).collect();
        in_order(text.as_bytes(), message(DUPLICATE, duplicates), message(UNKNOWN, unknown))
    }

    /// Matches the order of sigs.k8s.io/json.
    #[test]
    fn errors_follow_field_order() {
        let text = r#"{"z":1,"spec":{"y":1,"l":[{"b":1},{"b":1,"a":2}],"n":1,"n":2},"a":{"q":1,"q":1}}"#;
        assert_eq!(
            ordered(text, &["spec.n", "a.q"], &["a", "spec.l[1].a", "spec.l[1].b", "spec.y", "z"]),
            [
                "unknown field \"z\"",
                "unknown field \"spec.y\"",
                "unknown field \"spec.l[1].b\"",
                "unknown field \"spec.l[1].a\"",
                "duplicate field \"spec.n\"",
                "unknown field \"a\"",
            ]
        );
        assert_eq!(ordered("{nope", &["b"], &["a"]), ["duplicate field \"b\"", "unknown field \"a\""]);
    }
}
