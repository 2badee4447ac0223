//! The lexer.

use crate::source::Issues;

/// The kind of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// An operator, a bracket, or one of the words `in`, `true`, `false`, `null`.
    Symbol(&'static str),
    Float,
    Int,
    Uint,
    String,
    Bytes,
    Identifier,
    /// A name in backquotes.
    QuotedIdentifier,
    End,
}

/// A token and its position.
#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind,
    pub(super) text: &'a str,
    /// The offset in characters.
    pub(super) at: u32,
}

impl Token<'_> {
    /// Whether it is this symbol.
    pub(super) fn is(&self, symbol: &str) -> bool {
        matches!(self.kind, TokenKind::Symbol(s) if s == symbol)
    }

    /// Whether an expression can begin with it.
    pub(super) fn begins_expression(&self) -> bool {
        match self.kind {
            TokenKind::Symbol(symbol) => {
                matches!(symbol, "[" | "{" | "(" | "." | "-" | "!" | "true" | "false" | "null")
            }
            TokenKind::QuotedIdentifier | TokenKind::End => false,
            _ => true,
        }
    }
}

/// Longest first, so that the first match is the right one.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!", "?", ":", "+", "*",
    "/", "%",
];
const KEYWORDS: [&str; 4] = ["in", "true", "false", "null"];

/// Splits `source` into tokens, ending with an end-of-input token. Invalid input is reported and skipped.
pub(super) fn tokenize<'a>(source: &'a str, issues: &mut Issues) -> Vec<Token<'a>> {
    let mut tokens = Vec::new();
    let (mut rest, mut at) = (source, 0);
    while let Some(first) = rest.chars().next() {
        let length = if matches!(first, '\t' | ' ' | '\r' | '\n' | '\u{c}') {
            first.len_utf8()
        } else if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else {
            match next_token(rest) {
                Ok((kind, length)) => {
                    tokens.push(Token { kind, text: &rest[..length], at });
                    length
                }
                Err(length) => {
                    let text = rest[..length].replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t");
                    issues.add(at, format!("Syntax error: token recognition error at: '{text}'"));
                    length
                }
            }
        };
        at += u32::try_from(rest[..length].chars().count()).unwrap_or(u32::MAX);
        rest = &rest[length..];
    }
    tokens.push(Token { kind: TokenKind::End, text: "<EOF>", at });
    tokens
}

/// Returns the token at the start of `rest` and its length in bytes, or the length of the invalid input.
fn next_token(rest: &str) -> Result<(TokenKind, usize), usize> {
    let bytes = rest.as_bytes();
    let first = bytes.first().copied().unwrap_or_default();
    if first.is_ascii_digit() || (first == b'.' && bytes.get(1).is_some_and(u8::is_ascii_digit)) {
        return Ok(scan_number(bytes));
    }
    if let Some(quoted) = scan_quoted(rest) {
        return quoted;
    }
    if first.is_ascii_alphabetic() || first == b'_' {
        let length = bytes.iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b'_').count();
        let kind = KEYWORDS
            .iter()
            .find(|keyword| **keyword == &rest[..length])
            .map_or(TokenKind::Identifier, |keyword| TokenKind::Symbol(keyword));
        return Ok((kind, length));
    }
    if first == b'`' {
        let name = bytes[1..]
            .iter()
            .take_while(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-' | b'/' | b' '));
        let length = 1 + name.count();
        return match bytes.get(length) {
            Some(b'`') if length > 1 => Ok((TokenKind::QuotedIdentifier, length + 1)),
            _ => Err(length + char_len(rest, length)),
        };
    }
    match SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
        Some(symbol) => Ok((TokenKind::Symbol(symbol), symbol.len())),
        // An incomplete two-character symbol is reported together with the next character.
        None if matches!(first, b'=' | b'&' | b'|') => Err(1 + char_len(rest, 1)),
        None => Err(char_len(rest, 0)),
    }
}

/// The length of the character at `from`; 0 at the end.
fn char_len(text: &str, from: usize) -> usize {
    text[from..].chars().next().map_or(0, char::len_utf8)
}

/// The number that `bytes` begin with.
fn scan_number(bytes: &[u8]) -> (TokenKind, usize) {
    let digits = |from: usize| bytes[from..].iter().take_while(|b| b.is_ascii_digit()).count();
    if bytes.starts_with(b"0x") {
        let hex = bytes[2..].iter().take_while(|b| b.is_ascii_hexdigit()).count();
        if hex > 0 {
            return match bytes.get(2 + hex) {
                Some(b'u' | b'U') => (TokenKind::Uint, 3 + hex),
                _ => (TokenKind::Int, 2 + hex),
            };
        }
    }
    let mut length = digits(0);
    let mut kind = TokenKind::Int;
    if bytes.get(length) == Some(&b'.') && digits(length + 1) > 0 {
        length += 1 + digits(length + 1);
        kind = TokenKind::Float;
    }
    if matches!(bytes.get(length), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(length + 1), Some(b'+' | b'-')));
        let exponent = bytes.get(length + 1 + sign..).map_or(0, |_| digits(length + 1 + sign));
        if exponent > 0 {
            return (TokenKind::Float, length + 1 + sign + exponent);
        }
    }
    match bytes.get(length) {
        Some(b'u' | b'U') if kind == TokenKind::Int => (TokenKind::Uint, length + 1),
        _ => (kind, length),
    }
}

/// Scans a string or bytes literal at the start of `rest`. Returns `None` if there is no opening quote, or the length
/// of the invalid input if it is unterminated.
fn scan_quoted(rest: &str) -> Option<Result<(TokenKind, usize), usize>> {
    let bytes = rest.as_bytes();
    let bytes_prefix_len = usize::from(matches!(bytes.first(), Some(b'b' | b'B')));
    let raw_prefix_len = usize::from(matches!(bytes.get(bytes_prefix_len), Some(b'r' | b'R')));
    let start = bytes_prefix_len + raw_prefix_len;
    let quote = bytes.get(start).copied().filter(|b| matches!(b, b'"' | b'\''))?;
    let kind = if bytes_prefix_len == 1 { TokenKind::Bytes } else { TokenKind::String };
    let triple = bytes[start..].starts_with(&[quote; 3]);
    let closing: &[u8] = if triple { &[quote; 3] } else { &[quote] };
    let mut i = start + closing.len();
    loop {
        match bytes.get(i) {
            None => break,
            Some(_) if bytes[i..].starts_with(closing) => return Some(Ok((kind, i + closing.len()))),
            Some(b'\n' | b'\r') if !triple => {
                i += 1;
                break;
            }
            Some(b'\\') if raw_prefix_len == 0 => match scan_escape(&bytes[i + 1..]) {
                Ok(length) => i += 1 + length,
                Err(length) => {
                    i += 1 + length;
                    break;
                }
            },
            Some(_) => i += char_len(rest, i),
        }
    }
    // If a triple-quoted literal fails, its first two quotes are an empty string.
    if triple {
        return Some(Ok((kind, start + 2)));
    }
    while !rest.is_char_boundary(i.min(rest.len())) {
        i += 1;
    }
    Some(Err(i.min(rest.len())))
}

/// The length of the escape after a backslash, or the length read before it turned out to be invalid.
fn scan_escape(bytes: &[u8]) -> Result<usize, usize> {
    let (digits, is_digit): (usize, fn(&u8) -> bool) = match bytes.first() {
        Some(b'a' | b'b' | b'f' | b'n' | b'r' | b't' | b'v' | b'"' | b'\'' | b'\\' | b'?' | b'`') => return Ok(1),
        Some(b'x' | b'X') => (2, u8::is_ascii_hexdigit),
        Some(b'u') => (4, u8::is_ascii_hexdigit),
        Some(b'U') => (8, u8::is_ascii_hexdigit),
        Some(b'0'..=b'3') => (2, |b| (b'0'..=b'7').contains(b)),
        Some(_) => return Err(1),
        None => return Err(0),
    };
    let valid_digits = bytes[1..].iter().take(digits).take_while(|b| is_digit(b)).count();
    if valid_digits == digits { Ok(1 + digits) } else { Err((2 + valid_digits).min(bytes.len())) }
}
