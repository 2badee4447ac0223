//! Describes an unknown name, and suggests the one that was meant.

/// The longest key that is quoted.
const MAX_NAME_LENGTH: usize = 32;

/// The path of a section's field.
pub(super) fn join(section: &str, name: &str) -> String {
    if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") }
}

/// The error for a key that is none of a section's names.
pub(super) fn field(section: &str, key: &str, names: &[&str]) -> String {
    // Any other key is a misplaced value, which may be a secret.
    let is_name = (1..=MAX_NAME_LENGTH).contains(&key.len())
        && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_. ".contains(c));
    let unknown = match section {
        _ if is_name => format!("unknown field `{}`", join(section, key)),
        "" => "unknown field".to_owned(),
        _ => format!("unknown field in `{section}`"),
    };
    match is_name.then(|| nearest(key, names)).flatten() {
        Some(name) => format!("{unknown}; did you mean `{name}`?"),
        None => format!("{unknown}; expected {}", alternatives(names)),
    }
}

/// The names as `a, b or c`, without an empty one.
pub(super) fn alternatives(names: &[&str]) -> String {
    match Vec::from_iter(names.iter().copied().filter(|name| !name.is_empty())).as_slice() {
        [others @ .., last] if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        names => names.concat(),
    }
}

/// The most similar name, if about two thirds of the key match it. Case and separators do not count.
fn nearest<'a>(key: &str, names: &[&'a str]) -> Option<&'a str> {
    let letters = |text: &str| Vec::from_iter(text.to_ascii_lowercase().bytes().filter(u8::is_ascii_alphanumeric));
    let key = letters(key);
    let (distance, name) = names.iter().map(|name| (edit_distance(&key, &letters(name)), *name)).min()?;
    (distance <= key.len().div_ceil(3)).then_some(name)
}

/// The Levenshtein distance.
fn edit_distance(from: &[u8], to: &[u8]) -> usize {
    let mut previous = Vec::from_iter(0..=to.len());
    for (i, a) in from.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, b) in to.iter().enumerate() {
            row.push((previous[j] + usize::from(a != b)).min(previous[j + 1] + 1).min(row[j] + 1));
        }
        previous = row;
    }
    previous[to.len()]
}
