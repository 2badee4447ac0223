//! Unescapes string literals.

/// Returns the string or bytes between the quotes, unescaped.
pub(super) fn unquote(quoted: &str, is_bytes: bool) -> Result<Vec<u8>, &'static str> {
    let (raw, quoted) = match quoted.strip_prefix(['r', 'R']) {
        Some(rest) => (true, rest),
        None => (false, quoted),
    };
    let quotes = if quoted.len() >= 6 && (quoted.starts_with("\"\"\"") || quoted.starts_with("'''")) { 3 } else { 1 };
    let content = quoted.get(quotes..quoted.len().saturating_sub(quotes)).ok_or("unable to unescape string")?;
    let content = content.replace("\r\n", "\n").replace('\r', "\n");
    if raw || !content.contains('\\') {
        return Ok(content.into_bytes());
    }
    let mut out = Vec::with_capacity(content.len());
    let mut rest = content.as_str();
    while let Some((literal, after)) = rest.split_once('\\') {
        out.extend_from_slice(literal.as_bytes());
        rest = push_escape(after, is_bytes, &mut out)?;
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}

/// Appends the value of the escape at the start of `text`, and returns the rest.
fn push_escape<'a>(text: &'a str, is_bytes: bool, out: &mut Vec<u8>) -> Result<&'a str, &'static str> {
    const INVALID: &str = "unable to unescape string";
    let letter = text.chars().next().ok_or(INVALID)?;
    let simple = match letter {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        '\\' | '\'' | '"' | '`' | '?' => letter as u8,
        _ => 0,
    };
    if simple != 0 {
        out.push(simple);
        return Ok(&text[1..]);
    }
    let (from, digits, radix) = match letter {
        'x' | 'X' => (1, 2, 16),
        'u' if !is_bytes => (1, 4, 16),
        'U' if !is_bytes => (1, 8, 16),
        '0'..='3' => (0, 3, 8),
        _ => return Err(INVALID),
    };
    let code =
        text.get(from..from + digits).and_then(|digits| u32::from_str_radix(digits, radix).ok()).ok_or(INVALID)?;
    if is_bytes {
        out.push(u8::try_from(code).map_err(|_| INVALID)?);
    } else {
        let character = char::from_u32(code).ok_or("invalid unicode code point")?;
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Ok(&text[from + digits..])
}
