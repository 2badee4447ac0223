//! Names of fields as expressions write them: `a-b` is `a__dash__b`
//! ([rules](https://kubernetes.io/docs/reference/using-api/cel/#escaping)).

use crate::is_keyword;

/// Escapes a field name for use in expressions; `None` if it cannot be escaped.
#[must_use]
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if is_keyword(name) {
        return Some(format!("__{name}__"));
    }
    let mut escaped = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(character) = rest.chars().next() {
        let (replacement, length) = match character {
            '_' if rest.starts_with("__") => ("__underscores__", 2),
            '.' => ("__dot__", 1),
            '-' => ("__dash__", 1),
            '/' => ("__slash__", 1),
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => (&rest[..1], 1),
            _ => return None,
        };
        escaped.push_str(replacement);
        rest = &rest[length..];
    }
    Some(escaped)
}

/// Unescapes a field name; `None` if `name` is not an escaped form.
#[must_use]
pub fn unescape(name: &str) -> Option<String> {
    let (mut unescaped, mut rest) = (String::with_capacity(name.len()), name);
    while let Some(at) = rest.find("__") {
        let after = &rest[at + 2..];
        let length = after.find('_').unwrap_or(after.len());
        let word = &after[..length];
        if word.is_empty() || !after[length..].starts_with("__") {
            // No escape starts here, but one may start at the next character.
            unescaped.push_str(&rest[..=at]);
            rest = &rest[at + 1..];
            continue;
        }
        unescaped.push_str(&rest[..at]);
        unescaped.push_str(match word {
            "underscores" => "__",
            "dot" => ".",
            "dash" => "-",
            "slash" => "/",
            _ if is_keyword(word) && name.len() == length + 4 => word,
            _ => return None,
        });
        rest = &after[length + 2..];
    }
    unescaped.push_str(rest);
    (unescaped != name).then_some(unescaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of the documentation.
    #[test]
    fn names_are_escaped() {
        for (name, escaped) in [
            ("namespace", Some("__namespace__")),
            ("in", Some("__in__")),
            ("x-prop", Some("x__dash__prop")),
            ("redact__d", Some("redact__underscores__d")),
            ("string", Some("string")),
            ("a.b/c", Some("a__dot__b__slash__c")),
            ("1a", None),
            ("é", None),
        ] {
            assert_eq!(escape(name).as_deref(), escaped, "{name}");
            let Some(escaped) = escaped else { continue };
            assert_eq!(unescape(escaped), (escaped != name).then(|| name.to_owned()), "{escaped}");
        }
        for unescaped in ["a__b", "__nope__", "a__in__", "_a_", "a____b"] {
            assert_eq!(unescape(unescaped), None, "{unescaped}");
        }
    }
}
