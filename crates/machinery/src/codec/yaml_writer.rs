//! Prints block-style YAML with sorted keys, quoting only ambiguous scalars.

use std::fmt::Write;

use serde_json::Value;

use super::resolve::{self, Scalar};

/// Anything indented further is written on one line. Otherwise a deep and wide value could take gigabytes of spaces.
const MAX_INDENT: usize = 128;

/// A value as a YAML document.
pub fn write(value: &Value) -> String {
    let mut out = String::new();
    write_node(&mut out, value, 0, false);
    if !out.ends_with('\n') {
        out.push('\n');
    }
    out
}

/// Writes a value. `inline` means that `key:` or `-` precedes it on the line.
fn write_node(out: &mut String, value: &Value, indent: usize, inline: bool) {
    match value {
        _ if indent > MAX_INDENT => {
            if !inline {
                pad(out, indent);
            }
            write_flow(out, value);
            out.push('\n');
        }
        Value::Object(map) if !map.is_empty() => {
            for (i, (key, value)) in map.iter().enumerate() {
                if i > 0 || !inline {
                    pad(out, indent);
                }
                out.push_str(&format_string(key, indent, false));
                out.push(':');
                write_map_value(out, value, indent);
            }
        }
        Value::Array(list) if !list.is_empty() => {
            for (i, item) in list.iter().enumerate() {
                if i > 0 || !inline {
                    pad(out, indent);
                }
                out.push_str("- ");
                write_node(out, item, indent + 2, true);
            }
        }
        other => {
            out.push_str(&format_scalar(other, indent));
            out.push('\n');
        }
    }
}

/// Writes the value after `key:`. As in Go's writer, a list has the same indentation as its key.
fn write_map_value(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            out.push('\n');
            write_node(out, value, indent + 2, false);
        }
        Value::Array(list) if !list.is_empty() => {
            out.push('\n');
            write_node(out, value, indent, false);
        }
        other => {
            out.push(' ');
            out.push_str(&format_scalar(other, indent));
            out.push('\n');
        }
    }
}

/// Writes a value in flow style.
fn write_flow(out: &mut String, value: &Value) {
    let separator = |index: usize| if index > 0 { ", " } else { "" };
    match value {
        Value::Object(map) => {
            out.push('{');
            for (index, (key, value)) in map.iter().enumerate() {
                out.extend([separator(index), &double_quoted(key), ": "]);
                write_flow(out, value);
            }
            out.push('}');
        }
        Value::Array(list) => {
            out.push('[');
            for (index, item) in list.iter().enumerate() {
                out.push_str(separator(index));
                write_flow(out, item);
            }
            out.push(']');
        }
        Value::String(string) => out.push_str(&double_quoted(string)),
        other => out.push_str(&other.to_string()),
    }
}

fn pad(out: &mut String, indent: usize) {
    out.extend(std::iter::repeat_n(' ', indent));
}

fn format_scalar(value: &Value, indent: usize) -> String {
    match value {
        Value::String(string) => format_string(string, indent, true),
        Value::Object(_) => "{}".to_owned(),
        Value::Array(_) => "[]".to_owned(),
        other => other.to_string(),
    }
}

fn format_string(string: &str, indent: usize, block: bool) -> String {
    let printable = string.chars().all(|c| c == '\n' || (!c.is_control() && c != '\u{feff}'));
    if !printable {
        return double_quoted(string);
    }
    if string.contains('\n') {
        let starts_with_whitespace = string.starts_with([' ', '\n']);
        return if block && !starts_with_whitespace {
            format_literal_block(string, indent + 2)
        } else {
            double_quoted(string)
        };
    }
    if !matches!(resolve::plain(string), Scalar::Value(Value::String(_))) || string == "<<" || looks_like_time(string) {
        return format!("\"{}\"", string.replace('\\', "\\\\").replace('"', "\\\""));
    }
    if is_plain_safe(string) { string.to_owned() } else { format!("'{}'", string.replace('\'', "''")) }
}

fn format_literal_block(string: &str, indent: usize) -> String {
    let chomp = match (string.ends_with('\n'), string.ends_with("\n\n")) {
        (false, _) => "-",
        (true, false) => "",
        (true, true) => "+",
    };
    let mut out = format!("|{chomp}");
    for line in string.strip_suffix('\n').unwrap_or(string).split('\n') {
        out.push('\n');
        if !line.is_empty() {
            pad(&mut out, indent);
            out.push_str(line);
        }
    }
    out
}

fn double_quoted(string: &str) -> String {
    let mut out = String::from("\"");
    for c in string.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c.is_control() || c == '\u{feff}' => {
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

fn looks_like_time(string: &str) -> bool {
    let bytes = string.as_bytes();
    bytes.len() >= 8 && bytes[..4].iter().all(u8::is_ascii_digit) && bytes[4] == b'-'
}

fn is_plain_safe(string: &str) -> bool {
    let special_start = string.starts_with([
        '-', '?', ':', ',', '[', ']', '{', '}', '#', '&', '*', '!', '|', '>', '\'', '"', '%', '@', '`', ' ', '=',
    ]);
    let dash_word =
        string.starts_with('-') && string.len() > 1 && !string.starts_with("- ") && !string.starts_with("---");
    (!special_start || dash_word) && !string.ends_with([' ', ':']) && !string.contains(": ") && !string.contains(" #")
}
