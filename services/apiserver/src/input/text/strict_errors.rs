//! Orders the errors of strict decoding as upstream does.

use std::collections::HashMap;

use trireme_machinery::go;

use super::OrderedJson;

const UNKNOWN_PREFIX: &str = "unknown field ";
const DUPLICATE_PREFIX: &str = "duplicate field ";
/// A longer path is not searched for, and its error is listed last. The path would otherwise be rebuilt for every field
/// below it.
const MAX_PATH_LEN: usize = 512;

/// The position of a path in a text.
#[derive(Default)]
struct Position {
    first: Option<usize>,
    second: Option<usize>,
}

/// Orders strict decoding errors as a streaming decoder reports them: by position, and omitting those inside an unknown
/// field.
pub(crate) fn sort_errors(text: &[u8], duplicates: Vec<String>, unknown: Vec<String>) -> Vec<String> {
    if duplicates.len() + unknown.len() < 2 {
        return duplicates.into_iter().chain(unknown).collect();
    }
    match OrderedJson::parse(text) {
        Some(text) => text.sort_errors(duplicates, unknown),
        None => duplicates.into_iter().chain(unknown).collect(),
    }
}

impl OrderedJson {
    /// See [`sort_errors`].
    pub(crate) fn sort_errors(&self, duplicates: Vec<String>, unknown: Vec<String>) -> Vec<String> {
        let paths = duplicates.iter().chain(&unknown).filter_map(|error| quoted_path(error));
        let mut positions: HashMap<_, _> = paths.map(|path| (path, Position::default())).collect();
        self.walk(&mut String::new(), &mut 0, &mut positions);
        let skipped: Vec<&str> = unknown.iter().filter_map(|text| unquoted_path(text, UNKNOWN_PREFIX)).collect();
        let is_reported = |duplicate: &String| {
            let Some(path) = unquoted_path(duplicate, DUPLICATE_PREFIX) else { return true };
            !skipped.iter().any(|outer| {
                path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            })
        };
        let position = |error: &String| {
            let position = positions.get(quoted_path(error)?)?;
            position.second.filter(|_| error.starts_with(DUPLICATE_PREFIX)).or(position.first)
        };
        let mut errors: Vec<String> =
            duplicates.iter().filter(|text| is_reported(text)).chain(&unknown).cloned().collect();
        errors.sort_by_cached_key(|error| position(error).unwrap_or(usize::MAX));
        errors
    }

    /// Records the positions of the paths in `positions`, which are quoted as in error messages.
    fn walk(&self, path: &mut String, counter: &mut usize, positions: &mut HashMap<&str, Position>) {
        let length = path.len();
        match self {
            Self::Scalar(_) => {}
            Self::List(list) => {
                for (i, item) in list.iter().enumerate() {
                    path.push_str(&format!("[{i}]"));
                    item.walk(path, counter, positions);
                    path.truncate(length);
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries.iter().filter(|(key, _)| length + key.len() < MAX_PATH_LEN) {
                    if length > 0 {
                        path.push('.');
                    }
                    path.push_str(key);
                    *counter += 1;
                    if let Some(Position { first, second }) = positions.get_mut(go::quote(path).as_str()) {
                        let position = if first.is_none() { first } else { second };
                        position.get_or_insert(*counter);
                    }
                    value.walk(path, counter, positions);
                    path.truncate(length);
                }
            }
        }
    }
}

/// The path in an error message, with its quotes.
fn quoted_path(error: &str) -> Option<&str> {
    error.strip_prefix(UNKNOWN_PREFIX).or_else(|| error.strip_prefix(DUPLICATE_PREFIX))
}

/// The path that an error message quotes.
fn unquoted_path<'a>(error: &'a str, prefix: &str) -> Option<&'a str> {
    error.strip_prefix(prefix)?.strip_prefix('"')?.strip_suffix('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(text: &str, duplicates: &[&str], unknown: &[&str]) -> Vec<String> {
        let message = |prefix: &str, paths: &[&str]| paths.iter().map(|path| format!("{prefix}\"{path}\"")).collect();
        sort_errors(text.as_bytes(), message(DUPLICATE_PREFIX, duplicates), message(UNKNOWN_PREFIX, unknown))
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
