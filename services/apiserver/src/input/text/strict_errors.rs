//! Orders the errors of strict decoding as upstream does.

use std::collections::HashMap;

use trireme_machinery::codec::StrictError;

use super::OrderedJson;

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
pub(crate) fn sort_errors(text: &[u8], duplicates: Vec<StrictError>, unknown: Vec<StrictError>) -> Vec<StrictError> {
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
    pub(crate) fn sort_errors(&self, duplicates: Vec<StrictError>, unknown: Vec<StrictError>) -> Vec<StrictError> {
        let paths = duplicates.iter().chain(&unknown).filter_map(StrictError::path);
        let mut positions: HashMap<_, _> = paths.map(|path| (path, Position::default())).collect();
        self.walk(&mut String::new(), &mut 0, &mut positions);

        let is_reported = |duplicate: &&StrictError| !unknown.iter().any(|outer| is_within(duplicate, outer));
        let mut errors = Vec::from_iter(duplicates.iter().filter(is_reported).chain(&unknown).cloned());

        errors.sort_by_cached_key(|error| {
            let position = error.path().and_then(|path| positions.get(path));
            let found = match error {
                StrictError::DuplicateField(_) => position.and_then(|position| position.second.or(position.first)),
                _ => position.and_then(|position| position.first),
            };
            found.unwrap_or(usize::MAX)
        });
        errors
    }

    /// Records the positions of the paths in `positions`.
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
                    if let Some(Position { first, second }) = positions.get_mut(path.as_str()) {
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

/// Whether the field of an error is that of `outer`, or is below it.
fn is_within(error: &StrictError, outer: &StrictError) -> bool {
    let (Some(path), Some(outer)) = (error.path(), outer.path()) else { return false };
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(text: &str, duplicates: &[&str], unknown: &[&str]) -> Vec<String> {
        let duplicates = duplicates.iter().map(|path| StrictError::DuplicateField(path.to_string())).collect();
        let unknown = unknown.iter().map(|path| StrictError::UnknownField(path.to_string())).collect();
        trireme_machinery::codec::messages(&sort_errors(text.as_bytes(), duplicates, unknown))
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
