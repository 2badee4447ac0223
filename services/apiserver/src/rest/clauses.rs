//! Parses an `Accept` header into clauses, in Kubernetes' order of preference.

use super::accept::Format;

/// The maximum number of clauses parsed, more than any real client sends.
const MAX_CLAUSES: usize = 32;

/// The representation that a response is converted to: `as=Table;v=v1;g=meta.k8s.io`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Target<'a> {
    pub(crate) group: &'a str,
    pub(crate) version: &'a str,
    pub(crate) kind: &'a str,
}

/// One clause.
#[derive(Debug, Clone)]
pub(super) struct Clause<'a> {
    media: (&'a str, &'a str),
    quality: f32,
    parameters: Vec<(&'a str, &'a str)>,
}

/// Parses a header's clauses, most preferred first.
pub(super) fn parse(header: &str) -> Vec<Clause<'_>> {
    let mut clauses: Vec<Clause<'_>> = header.split(',').filter_map(Clause::parse).take(MAX_CLAUSES).collect();
    // The comparison is not an ordering (`*/*;q=0.9` and `a/b;q=0.1` each beat the other), so the sort algorithm
    // matters.
    for end in 1..clauses.len() {
        let mut at = end;
        while at > 0 && clauses[at].is_preferred_to(&clauses[at - 1]) {
            clauses.swap(at, at - 1);
            at -= 1;
        }
    }
    clauses
}

/// Whether a clause names one of these media types or `*/*`. Partial wildcards and parameters are ignored, as in
/// upstream's router, which runs before any other negotiation.
pub(super) fn lists_any(header: &str, media_types: &[&str]) -> bool {
    header.is_empty()
        || header.split(',').any(|clause| {
            let media = clause.split(';').next().unwrap_or_default().trim_matches(' ');
            media == "*/*" || media_types.contains(&media)
        })
}

// === impl Clause ===

impl<'a> Clause<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(';');
        let media = parts.next()?.trim_matches(' ');
        let media = match media.split_once('/').unwrap_or((media, "")) {
            ("*", "") => ("*", "*"),
            (_, subtype) if subtype.is_empty() || subtype.contains('/') => return None,
            (kind, subtype) => (kind.trim_matches(' '), subtype.trim_matches(' ')),
        };
        let mut clause = Self { media, quality: 1.0, parameters: Vec::new() };
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match (name.trim_matches(' '), value) {
                (_, value) if value.is_empty() || value.contains('=') => {}
                ("q", value) => clause.quality = value.parse().unwrap_or_default(),
                (name, value) => clause.parameters.push((name, value.trim_matches(' '))),
            }
        }
        Some(clause)
    }

    fn is_preferred_to(&self, other: &Self) -> bool {
        self.quality > other.quality
            || (self.media.0 != "*" && other.media.0 == "*")
            || (self.media.1 != "*" && other.media.1 == "*")
    }

    /// Whether the clause accepts this format.
    pub(super) fn accepts(&self, format: Format) -> bool {
        self.accepts_media_type(format.media_type())
    }

    pub(super) fn accepts_media_type(&self, media_type: &str) -> bool {
        let (kind, subtype) = media_type.split_once('/').unwrap_or_default();
        match self.media {
            ("*", "*") => true,
            (accepted, "*") => accepted == kind,
            accepted => accepted == (kind, subtype),
        }
    }

    /// The last value of a parameter.
    pub(super) fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().rev().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }

    /// The representation that the clause requests, if any.
    pub(super) fn target(&self) -> Option<Target<'a>> {
        let (group, version, kind) = (self.parameter("g"), self.parameter("v"), self.parameter("as"));
        (group.is_some() || version.is_some() || kind.is_some()).then(|| Target {
            group: group.unwrap_or_default(),
            version: version.unwrap_or_default(),
            kind: kind.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(header: &str) -> Vec<String> {
        parse(header).iter().map(|clause| format!("{}/{}", clause.media.0, clause.media.1)).collect()
    }

    /// Matches the order of `goautoneg`, which upstream uses to parse the header.
    #[test]
    fn sorts_clauses_by_preference() {
        assert_eq!(order("a/b;q=0.1, c/d"), ["c/d", "a/b"]);
        assert_eq!(order("*/*, a/*, a/b"), ["a/b", "a/*", "*/*"]);
        assert_eq!(order("a/b, c/d"), ["a/b", "c/d"]);
        assert_eq!(order("a/b;q=0.1, */*;q=0.9"), ["*/*", "a/b"]);
        assert_eq!(order("*, a, a/b/c, a/b"), ["a/b", "*/*"]);
    }

    #[test]
    fn ignores_malformed_parameters() {
        let clauses = parse("a/b; as=Table ;v=v1;g=;x;y=1=2");
        assert_eq!(clauses[0].target(), Some(Target { group: "", version: "v1", kind: "Table" }));
        assert_eq!((clauses[0].parameter("x"), clauses[0].parameter("y")), (None, None));
        assert_eq!(parse("a/b;q=x")[0].quality, 0.0);
        assert_eq!(parse("a/b;stream=watch")[0].target(), None);
    }
}
