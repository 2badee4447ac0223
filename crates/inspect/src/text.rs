//! Makes text from objects and servers safe to show.

/// Replaces control characters, except newlines and tabs.
#[must_use]
pub fn sanitize(text: &str) -> String {
    let is_unsafe = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    text.chars().map(|c| if is_unsafe(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// Also replaces line breaks, which could forge another record.
#[must_use]
pub fn one_line(text: &str) -> String {
    sanitize(text).replace(['\n', '\t'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(sanitize("a\x1b]0;x\x07\u{9b}2J\r\n\tß"), "a\u{fffd}]0;x\u{fffd}\u{fffd}2J\u{fffd}\n\tß");
    }
}
