//! Unescapes string literals.

/// Returns the string or bytes between the quotes, unescaped.
pub(super) fn unquote(word: &str, binary: bool) -> Result<Vec<u8>, &'static str> {
    let (raw, word) = match word.strip_prefix(['r', 'R']) {
        Some(rest) => (true, rest),
        None => (false, word),
    };
    let quotes = if word.len() >= 6 && (word.starts_with("\"\"\"") || word.starts_with("'''")) { 3 } else { 1 };
    let inside = word.get(quotes..word.len().saturating_sub(quotes)).ok_or("unable to unescape string")?;
    let inside = inside.replace("\r\n", "\n").replace('\r', "\n");
    if raw || !inside.contains('\\') {
        return Ok(inside.into_bytes());
    }
    let mut out = Vec::with_capacity(inside.len());
    let mut rest = inside.as_str();
    while let Some((plain, after)) = rest.split_once('\\') {
        out.extend_from_slice(plain.as_bytes());
        rest = escape(after, binary, &mut out)?;
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}

/// Appends the value of the escape at the start of `text`, and returns the rest.
fn escape<'a>(text: &'a str, binary: bool, out: &mut Vec<u8>) -> Result<&'a str, &'static str> {
    const BAD: &str = "unable to unescape string";
    let letter = text.chars().next().ok_or(BAD)?;
    let plain = match letter {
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
    if plain != 0 {
        out.push(plain);
        return Ok(&text[1..]);
    }
    let (from, digits, radix) = match letter {
        'x' | 'X' => (1, 2, 16),
        'u' if !binary => (1, 4, 16),
        'U' if !binary => (1, 8, 16),
        '0'..='3' => (0, 3, 8),
        _ => return Err(BAD),
    };
    let code = text.get(from..from + digits).and_then(|digits| u32::from_str_radix(digits, radix).ok()).ok_or(BAD)?;
    if binary {
        out.push(u8::try_from(code).map_err(|_| BAD)?);
    } else {
        let character = char::from_u32(code).ok_or("invalid unicode code point")?;
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Ok(&text[from + digits..])
}
