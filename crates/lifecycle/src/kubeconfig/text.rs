//! Writes a changed kubeconfig with the comments of its previous text.
//!
//! The text is split into blocks: one for each key at the top, and one for each item of its lists. A block whose value is
//! the same is copied. A changed block is serialized again, below its comments.

use serde_json::{Value, json};
use trireme_inspect::manifests;
use trireme_machinery::{codec::yaml, tree::items};

/// The text of `document`, as close to `previous` as possible. It has all of its comments.
pub fn rewrite(previous: &str, document: &Value) -> String {
    let old = manifests::yaml_document(previous).unwrap_or_default();
    if old == *document {
        return previous.to_owned();
    }

    let lines = Vec::from_iter(previous.trim_start_matches('\u{feff}').lines());
    match edit_mapping(&lines, &old, document) {
        Some(text) if manifests::yaml_document(&text).is_ok_and(|parsed| parsed == *document) => text,
        // Such as JSON, or an alias of an entry that has changed.
        _ => comments(&lines) + &yaml::write(document),
    }
}

fn edit_mapping(lines: &[&str], old: &Value, new: &Value) -> Option<String> {
    let (head, blocks) = split(lines, |line| line.starts_with(char::is_alphanumeric));
    let mut text = join(head);
    for block in blocks {
        let key = block[0].split_once(':')?.0;
        let (content, tail) = split_tail(block);
        text += &match (&old[key], new.get(key)) {
            (_, None) => comments(content),
            (old, Some(new)) if old == new => join(content),
            (old, Some(new)) => {
                edit_list(content, old, new).unwrap_or_else(|| comments(content) + &yaml::write(&json!({key: new})))
            }
        };
        text += &join(tail);
    }

    for (key, value) in new.as_object()?.iter().filter(|(key, _)| old.get(key).is_none()) {
        text += &yaml::write(&json!({key: value}));
    }
    Some(text)
}

/// Edits a key with a list of named items. Returns `None` unless it has items in block style before and after.
fn edit_list(lines: &[&str], old: &Value, new: &Value) -> Option<String> {
    let first = lines.iter().find(|line| line.trim_start().starts_with("- "))?;
    let indent = &first[..first.len() - first.trim_start().len()];
    let (head, blocks) = split(lines, |line| line.strip_prefix(indent).is_some_and(|rest| rest.starts_with("- ")));
    if blocks.len() != items(old).count() || items(new).next().is_none() {
        return None;
    }

    let mut text = join(head);
    let mut remaining = items(new).peekable();
    for (block, old) in blocks.into_iter().zip(items(old)) {
        let (content, tail) = split_tail(block);
        text += &match remaining.next_if(|new| new["name"] == old["name"]) {
            Some(new) if new == old => join(content),
            Some(new) => comments(content) + &item(new, indent),
            None => comments(content),
        };
        text += &join(tail);
    }
    text.extend(remaining.map(|new| item(new, indent)));
    Some(text)
}

fn item(value: &Value, indent: &str) -> String {
    yaml::write(&json!([value])).lines().map(|line| format!("{indent}{line}\n")).collect()
}

/// The lines before the first block, and the blocks.
fn split<'a>(lines: &'a [&'a str], is_start: impl Fn(&str) -> bool) -> (&'a [&'a str], Vec<&'a [&'a str]>) {
    let (head, rest) = lines.split_at(lines.iter().position(|line| is_start(line)).unwrap_or(lines.len()));
    (head, rest.chunk_by(|_, next| !is_start(next)).collect())
}

/// Separates the comments and blank lines at the end of a block, which are usually about the next one.
fn split_tail<'a>(block: &'a [&'a str]) -> (&'a [&'a str], &'a [&'a str]) {
    let last = block.iter().rposition(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    block.split_at(last.map_or(0, |index| index + 1))
}

fn join(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// The comments in these lines, each on a line of its own.
fn comments(lines: &[&str]) -> String {
    join(&Vec::from_iter(lines.iter().filter_map(|line| comment(line))))
}

fn comment(line: &str) -> Option<&str> {
    let mut quote = None;
    let mut previous = ' ';
    for (index, character) in line.char_indices() {
        match (quote, character) {
            (None, '#') if previous.is_whitespace() => return Some(&line[index..]),
            (None, '"' | '\'') if !previous.is_alphanumeric() => quote = Some(character),
            (Some(open), _) if character == open && previous != '\\' => quote = None,
            _ => {}
        }
        previous = character;
    }
    None
}

#[cfg(test)]
mod tests {
    use trireme_machinery::tree;

    use super::*;

    const TEXT: &str = "# Mine.
kind: Config
current-context: prod # careful

# The people.
users:
  # At work.
  - name: prod   # rotated in May
    user: {token: 'a # b'}
  - name: dev # local
    user:
      token: old
# The end.
";

    #[test]
    fn unchanged_blocks_are_copied_and_changed_ones_keep_their_comments() {
        let mut document = manifests::yaml_document(TEXT).unwrap();
        assert_eq!(rewrite(TEXT, &document), TEXT);

        document["current-context"] = json!("dev");
        document["users"][1]["user"]["token"] = json!("new");
        tree::push(&mut document["users"], json!({"name": "added"}));
        let expected = TEXT
            .replace("current-context: prod # careful", "# careful\ncurrent-context: dev")
            .replace("  - name: dev # local", "# local\n  - name: dev")
            .replace("old\n", "new\n  - name: added\n");
        assert_eq!(rewrite(TEXT, &document), expected);
    }

    #[test]
    fn any_other_style_keeps_its_comments_and_its_meaning() {
        let document = json!({"users": [{"name": "b"}], "contexts": []});
        for previous in [
            "{users: [{name: a, token: \"x # y\"}]} # note",
            "users: # note\n- &a {name: a}\ncontexts:\n- *a\n",
            "---\r\n\"users\": null # note\r\n...\r\n",
            "# note",
        ] {
            let text = rewrite(previous, &document);
            assert_eq!(manifests::yaml_document(&text).unwrap(), document, "{text}");
            assert!(text.contains("# note") && text.matches('#').count() == 1, "{text}");
        }
    }
}
