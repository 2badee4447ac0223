//! The `shardSelector` of lists and watches (KEP-5866).
//!
//! Kubernetes has `shardRange(object.metadata.uid, '0x…', '0x…')` and the same for `object.metadata.namespace`, both
//! with plain FNV-1a. The workers' shards use another hash, selected by the Trireme-specific `namespaceRange('0x…',
//! '0x…')`. Ranges are joined by `||`, and must all be of one kind.

use std::fmt;
use std::str::FromStr;

use super::{HASH_SPACE_END, Identity, Range, fnv, hash};
use crate::Error;
use crate::go::quote;
use crate::gvk::GroupResource;

const NAMESPACE_RANGE: &str = "namespaceRange";
const SHARD_RANGE: &str = "shardRange";

/// A union of ranges.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Selector {
    hash_field: HashField,
    ranges: Vec<Range>,
}

/// Which field of an object is hashed, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum HashField {
    /// Its [`super::shard_key`], by [`hash`].
    Shard,
    /// Its uid, by [`fnv`].
    Uid,
    /// Its namespace, by [`fnv`].
    Namespace,
}

// === impl HashField ===

impl HashField {
    /// Parses the field argument of Kubernetes' `shardRange`.
    fn from_field_path(path: &str) -> Option<Self> {
        [Self::Uid, Self::Namespace].into_iter().find(|candidate| candidate.field() == path)
    }

    fn field(self) -> &'static str {
        match self {
            Self::Shard => "",
            Self::Uid => "object.metadata.uid",
            Self::Namespace => "object.metadata.namespace",
        }
    }
}

// === impl Selector ===

impl Selector {
    /// Whether it selects an object.
    #[must_use]
    pub fn selects(&self, resource: &GroupResource, object: Identity<'_>) -> bool {
        self.contains_key(match self.hash_field {
            HashField::Shard => object.shard_key(resource),
            HashField::Uid => object.uid,
            HashField::Namespace => object.namespace,
        })
    }

    /// Whether it contains a shard key from [`super::shard_key`] or, for one of Kubernetes' selectors, the field's
    /// value.
    #[must_use]
    pub fn contains_key(&self, key: &str) -> bool {
        let hash = match self.hash_field {
            HashField::Shard if key.is_empty() => return self.ranges.iter().any(Range::is_everything),
            HashField::Shard => hash(key),
            HashField::Uid | HashField::Namespace => fnv(key),
        };
        self.ranges.iter().any(|range| range.contains(hash))
    }

    /// Returns the range if the selector describes one Trireme shard.
    pub(super) fn range(&self) -> Option<Range> {
        match (self.hash_field, self.ranges.as_slice()) {
            (HashField::Shard, [range]) => Some(*range),
            _ => None,
        }
    }
}

impl From<Range> for Selector {
    fn from(range: Range) -> Self {
        Self { hash_field: HashField::Shard, ranges: vec![range] }
    }
}

/// The union of shards, sorted and with adjacent ranges merged. An empty list gives a selector that matches nothing.
impl From<Vec<Range>> for Selector {
    fn from(mut ranges: Vec<Range>) -> Self {
        ranges.sort_unstable_by_key(|range| range.first);
        ranges.dedup_by(|next, range| {
            let is_adjacent = u128::from(next.first) <= range.end;
            if is_adjacent {
                range.end = range.end.max(next.end);
            }
            is_adjacent
        });
        if ranges.is_empty() {
            ranges.push(Range::NOTHING);
        }
        Self { hash_field: HashField::Shard, ranges }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, Range { first, end }) in self.ranges.iter().enumerate() {
            f.write_str(if i == 0 { "" } else { " || " })?;
            match self.hash_field {
                HashField::Shard => write!(f, "{NAMESPACE_RANGE}(")?,
                field => write!(f, "{SHARD_RANGE}({}, ", field.field())?,
            }
            write!(f, "'0x{first:016x}', '0x{end:016x}')")?;
        }
        Ok(())
    }
}

/// Ranges are preserved as written, so that a server can echo the requested selector.
impl FromStr for Selector {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        parse(text).map_err(Error::Selector)
    }
}

/// Uses Kubernetes' grammar and messages, except for parentheses around ranges.
fn parse(text: &str) -> Result<Selector, String> {
    if text.trim().is_empty() {
        return Err("empty shard selector is not allowed; omit the parameter for unfiltered lists".to_owned());
    }
    let parsed = text.split("||").map(|call| parse_call(call.trim())).collect::<Result<Vec<_>, _>>()?;
    let hash_field = parsed[0].0;
    if let Some((other, _)) = parsed.iter().find(|(field, _)| *field != hash_field) {
        let (first, second) = (quote(hash_field.field()), quote(other.field()));
        return Err(format!("all shard ranges must use the same field, got {first} and {second}"));
    }
    Ok(Selector { hash_field, ranges: parsed.into_iter().map(|(_, range)| range).collect() })
}

fn parse_call(call: &str) -> Result<(HashField, Range), String> {
    let Some((function, arguments)) = call.strip_suffix(')').and_then(|call| call.split_once('(')) else {
        return Err(format!("unexpected expression {}; expected shardRange() call or || operator", quote(call)));
    };
    let arguments: Vec<&str> = arguments.split(',').map(str::trim).collect();
    let (hash_field, first, end) = match (function.trim_end(), arguments.as_slice()) {
        (SHARD_RANGE, [path, first, end]) => {
            let hash_field = HashField::from_field_path(path).ok_or_else(|| {
                let supported = format!("{}, {}", HashField::Uid.field(), HashField::Namespace.field());
                format!("unsupported field path {}; supported: {supported}", quote(path))
            })?;
            (hash_field, first, end)
        }
        (NAMESPACE_RANGE, [first, end]) => (HashField::Shard, first, end),
        (SHARD_RANGE, _) => return Err(format!("shardRange() requires exactly 3 arguments, got {}", arguments.len())),
        (NAMESPACE_RANGE, _) => {
            return Err(format!("namespaceRange() requires exactly 2 arguments, got {}", arguments.len()));
        }
        (other, _) => {
            let other = quote(other);
            return Err(format!(
                "unsupported function {other}; only shardRange(), namespaceRange() and || are allowed"
            ));
        }
    };
    let (start, end) = (parse_bound(first, "hexStart")?, parse_bound(end, "hexEnd")?);
    let range = u64::try_from(start).ok().map(|first| Range { first, end });
    range
        .filter(|range| start < end || (hash_field == HashField::Shard && *range == Range::NOTHING))
        .map(|range| (hash_field, range))
        .ok_or_else(|| format!("shard range start 0x{start:016x} must be less than end 0x{end:016x}"))
}

/// One end of a range: a string of 16 hexadecimal digits, or 2^64.
fn parse_bound(literal: &str, name: &str) -> Result<u128, String> {
    let string = ['\'', '"'].iter().find_map(|delimiter| literal.strip_prefix(*delimiter)?.strip_suffix(*delimiter));
    let Some(string) = string else { return Err(format!("{name} must be a string literal (e.g. '0xff')")) };
    let quoted = quote(string);
    let Some(digits) = string.strip_prefix("0x") else {
        return Err(format!("{name} must have '0x' prefix, got {quoted}"));
    };
    if let Some(invalid) = digits.chars().find(|c| !matches!(c, '0'..='9' | 'a'..='f')) {
        return Err(format!("{name}: invalid hex character {} in {quoted}", quote(&invalid.to_string())));
    }
    match (digits.len(), u128::from_str_radix(digits, 16)) {
        (0, _) => Err(format!("{name}: hex value is required after '0x'")),
        (16, Ok(value)) => Ok(value),
        (17, Ok(HASH_SPACE_END)) => Ok(HASH_SPACE_END),
        (17, _) => Err(format!("{name}: 17-digit hex value must be '0x10000000000000000' (2^64), got {quoted}")),
        (1..16, _) => {
            let padded = quote(&format!("0x{digits:0>16}"));
            Err(format!("{name} must be a 0x-prefixed 16-digit hex value, got {quoted} (did you mean {padded}?)"))
        }
        (length, _) => Err(format!("{name}: hex value too long ({length} chars, max 17): {}", quote(digits))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALVES: [&str; 2] = [
        "shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')",
        "shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')",
    ];

    fn shards(numbers: &[u32]) -> Selector {
        numbers.iter().map(|shard| Range::for_shard(*shard, 64).unwrap()).collect::<Vec<_>>().into()
    }

    #[test]
    fn union_contains_the_keys_of_its_ranges() {
        let selector = shards(&[7, 1, 2, 60]);
        assert_eq!(selector.ranges.len(), 3, "shards 1 and 2 are adjacent: {selector}");
        for n in 0..1000 {
            let key = format!("team-{n}");
            let expected = [1, 2, 7, 60].iter().any(|shard| Range::for_shard(*shard, 64).unwrap().contains_key(&key));
            assert_eq!(selector.contains_key(&key), expected, "{key}");
        }
        assert_eq!(shards(&(0..64).collect::<Vec<_>>()), Selector::from(Range::EVERYTHING));
        assert!(Selector::from(Range::EVERYTHING).contains_key("") && !selector.contains_key(""));
        assert!((0..100).all(|n| !shards(&[]).contains_key(&n.to_string())));
    }

    #[test]
    fn selector_round_trips_through_text() {
        for selector in [shards(&[]), shards(&[3]), shards(&[5, 60, 6]), Range::EVERYTHING.into()] {
            assert_eq!(selector.to_string().parse::<Selector>().unwrap(), selector);
        }
        let both = HALVES.join(" || ");
        assert_eq!(both.parse::<Selector>().unwrap().to_string(), both);
        let spaced = " shardRange( object.metadata.uid ,'0x0000000000000000',  \"0x8000000000000000\" ) ";
        assert_eq!(spaced.parse::<Selector>().unwrap().to_string(), HALVES[0]);
    }

    /// FNV-1a's published vectors: "a" is 0xaf63dc4c8601ec8c, "" is 0xcbf29ce484222325.
    #[test]
    fn shard_range_hashes_one_field_with_fnv() {
        let shard_range = |field: &str, first: &str, end: &str| {
            format!("shardRange(object.metadata.{field}, '0x{first}', '0x{end}')").parse::<Selector>().unwrap()
        };
        let pods = GroupResource::new("", "pods");
        let selects =
            |selector: &Selector, namespace, uid| selector.selects(&pods, Identity { namespace, name: "n", uid });
        let uid = shard_range("uid", "af63dc4c8601ec8c", "af63dc4c8601ec8d");
        assert!(selects(&uid, "x", "a") && !selects(&uid, "a", "x"));
        let namespace = shard_range("namespace", "af63dc4c8601ec8c", "af63dc4c8601ec8d");
        assert!(selects(&namespace, "a", "x") && !selects(&namespace, "x", "a"));
        assert!(selects(&shard_range("namespace", "cbf29ce484222325", "cbf29ce484222326"), "", "x"));
        let by_namespace = Selector::from(Range { first: hash("a"), end: u128::from(hash("a")) + 1 });
        assert!(
            selects(&by_namespace, "a", "x") && !selects(&by_namespace, "x", "a") && selects(&by_namespace, "", "a")
        );
    }

    #[test]
    fn parse_errors_match_upstream() {
        let error_of = |text: &str| text.parse::<Selector>().unwrap_err().to_string();
        let range_error =
            |first: &str, end: &str| error_of(&format!("shardRange(object.metadata.uid, {first}, {end})"));
        let end = "'0x8000000000000000'";
        assert!(error_of(" ").starts_with("empty shard selector is not allowed"));
        assert_eq!(
            range_error("'0x0'", end),
            "hexStart must be a 0x-prefixed 16-digit hex value, got \"0x0\" (did you mean \"0x0000000000000000\"?)"
        );
        assert_eq!(range_error("'0'", end), "hexStart must have '0x' prefix, got \"0\"");
        assert_eq!(range_error("'0x'", end), "hexStart: hex value is required after '0x'");
        assert_eq!(range_error("'0x0g'", end), "hexStart: invalid hex character \"g\" in \"0x0g\"");
        assert!(range_error("0", end).starts_with("hexStart must be a string literal"));
        assert!(range_error(end, "'0x10000000000000001'").starts_with("hexEnd: 17-digit hex value must be"));
        assert_eq!(
            range_error(end, end),
            "shard range start 0x8000000000000000 must be less than end 0x8000000000000000"
        );
        assert_eq!(
            error_of(&format!("shardRange(object.metadata.name, {end}, {end})")),
            "unsupported field path \"object.metadata.name\"; supported: object.metadata.uid, object.metadata.namespace"
        );
        assert_eq!(
            error_of("shardRange(object.metadata.uid, '0x0')"),
            "shardRange() requires exactly 3 arguments, got 2"
        );
        assert!(error_of("hex(1)").starts_with("unsupported function \"hex\"; only shardRange()"));
        assert!(error_of("object.metadata.uid").starts_with("unexpected expression"));
        assert!(error_of(&HALVES.join(" && ")).starts_with("shardRange() requires exactly 3 arguments"));
        let mixed = format!("{} || {}", HALVES[0], HALVES[1].replace("uid", "namespace"));
        assert_eq!(
            error_of(&mixed),
            "all shard ranges must use the same field, got \"object.metadata.uid\" and \"object.metadata.namespace\""
        );
    }
}
