//! The headers in which a front proxy passes the user.

use percent_encoding::percent_decode_str;

use super::Caller;

/// The header names from `--requestheader-*`. They are case-insensitive.
#[derive(Clone, Debug, Default)]
pub struct IdentityHeaders {
    /// Headers that carry the user name. The first one present is used.
    pub username: Vec<String>,
    /// Headers that name the UID.
    pub uid: Vec<String>,
    /// Headers that name groups.
    pub groups: Vec<String>,
    /// Prefixes of the headers that carry `extra`.
    pub extra_prefixes: Vec<String>,
}

impl IdentityHeaders {
    /// Whether a header of this name can carry identity.
    #[must_use]
    pub fn is_identity_header(&self, header: &str) -> bool {
        let mut names = self.username.iter().chain(&self.uid).chain(&self.groups);
        names.any(|name| header.eq_ignore_ascii_case(name))
            || self.extra_prefixes.iter().any(|prefix| strip_prefix_ignore_case(header, prefix).is_some())
    }

    /// Returns the caller that the headers name, if any. Does not check whether the headers are trusted.
    #[must_use]
    pub fn caller(&self, headers: &[(String, String)]) -> Option<Caller> {
        // The first value of a repeated header is used, even if it is empty.
        let first = |names: &[String]| {
            let found = names.iter().filter_map(|name| values(headers, name).next()).find(|value| !value.is_empty());
            found.unwrap_or_default().to_owned()
        };
        let name = first(&self.username);
        if name.is_empty() {
            return None;
        }
        let groups = self.groups.iter().flat_map(|name| values(headers, name)).filter(|group| !group.is_empty());
        let groups = groups.map(str::to_owned).collect();
        let mut caller = Caller { name, uid: first(&self.uid), groups, ..Caller::default() };
        for (header, value) in headers {
            for prefix in &self.extra_prefixes {
                if let Some(key) = strip_prefix_ignore_case(header, prefix) {
                    caller.extra.entry(decode_extra_key(key)).or_default().push(value.clone());
                }
            }
        }
        Some(caller)
    }
}

fn values<'a>(headers: &'a [(String, String)], name: &'a str) -> impl Iterator<Item = &'a str> {
    headers.iter().filter(move |(header, _)| header.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

/// Strips `prefix` from a header name. An empty prefix matches no header.
#[must_use]
pub fn strip_prefix_ignore_case<'a>(header: &'a str, prefix: &str) -> Option<&'a str> {
    let head = header.get(..prefix.len()).filter(|head| !head.is_empty())?;
    head.eq_ignore_ascii_case(prefix).then(|| &header[prefix.len()..])
}

/// Decodes an extra key from a header name, which is percent-encoded and case-insensitive.
#[must_use]
pub fn decode_extra_key(encoded: &str) -> String {
    let lower = encoded.to_ascii_lowercase();
    let decoded = percent_decode_str(&lower).decode_utf8().map(|key| key.into_owned());
    decoded.unwrap_or(lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(extra_prefix: &str, headers: &[(&str, &str)]) -> Option<Caller> {
        let names = |name: &str| vec![name.to_owned()];
        let config = IdentityHeaders {
            username: names("X-Remote-User"),
            uid: Vec::new(),
            groups: names("X-Remote-Group"),
            extra_prefixes: names(extra_prefix),
        };
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        config.caller(&headers.collect::<Vec<_>>())
    }

    /// As upstream's `headerrequest`.
    #[test]
    fn reads_only_the_configured_headers() {
        let headers = [
            ("x-remote-user", "alice"),
            ("x-remote-user", "root"),
            ("x-remote-group", ""),
            ("x-remote-group", "ops"),
            ("x-remote-extra-a%2Fb", "c"),
            ("authorization", "Bearer secret"),
        ];
        let alice = caller("X-Remote-Extra-", &headers).unwrap_or_default();
        assert_eq!((alice.name.as_str(), alice.groups.as_slice()), ("alice", ["ops".to_owned()].as_slice()));
        assert_eq!(alice.extra.into_iter().collect::<Vec<_>>(), [("a/b".to_owned(), vec!["c".to_owned()])]);
        assert!(caller("", &headers).is_some_and(|caller| caller.extra.is_empty()));
        assert_eq!(caller("X-Remote-Extra-", &[("x-remote-user", ""), ("x-remote-user", "root")]), None);
    }
}
