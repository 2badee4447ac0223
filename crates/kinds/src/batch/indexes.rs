//! Job indexes in their compressed form: `1,3-5,7`.

/// Counts the indexes, which must be below `completions` and in increasing order.
pub(super) fn count(text: &str, completions: i64) -> Result<i64, String> {
    if text.is_empty() {
        return Ok(0);
    }
    let (mut last, mut total) = (-1, 0);
    for fragment in text.split(',') {
        let (from, to) = parse_interval(fragment, completions)?;
        check_increasing(last, from)?;
        (last, total) = (to, total + to - from + 1);
    }
    Ok(total)
}

/// The first index common to both. Unparsable intervals are skipped.
pub(super) fn first_common(a: &str, b: &str, completions: i64) -> Option<i64> {
    let [mut a, mut b] =
        [a, b].map(|text| text.split(',').filter_map(|fragment| parse_interval(fragment, completions).ok()).peekable());
    loop {
        let ((from, to), (b_from, b_to)) = (*a.peek()?, *b.peek()?);
        if to < b_from {
            a.next();
        } else if b_to < from {
            b.next();
        } else {
            return Some(from.max(b_from));
        }
    }
}

/// The first and the last index of `3-5`, or of `7`.
fn parse_interval(fragment: &str, completions: i64) -> Result<(i64, i64), String> {
    let index = |part: &str| match part.parse::<i64>() {
        Ok(index) if index < completions => Ok(index),
        Ok(_) => Err(format!("too large index: {part:?}")),
        Err(_) => Err(format!("cannot convert string to integer for index: {part:?}")),
    };
    match fragment.split('-').collect::<Vec<_>>()[..] {
        [single] => index(single).map(|single| (single, single)),
        [from, to] => check_increasing(index(from)?, index(to)?),
        _ => Err(format!(
            "the fragment {fragment:?} violates the requirement that an index interval can have at most two parts separated by '-'"
        )),
    }
}

fn check_increasing(previous: i64, current: i64) -> Result<(i64, i64), String> {
    if previous >= current {
        return Err(format!("non-increasing order, previous: {previous}, current: {current}"));
    }
    Ok((previous, current))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_are_counted() {
        assert_eq!(count("1,3-5,7", 10), Ok(5));
        assert_eq!(count("", 10), Ok(0));
        assert!(count("3-1", 10).is_err());
        assert!(count("12", 10).is_err());
        assert!(count("a", 10).is_err());
    }
}
