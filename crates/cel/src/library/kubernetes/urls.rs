//! URLs, parsed as in Go: `url('https://example.com:80/a').getHost()`.

use std::collections::BTreeMap;

use trireme_machinery::go::quote;

use super::READ_COST;
use crate::error::Error;
use crate::function::{Body, Function};
use crate::types::Type;
use crate::value::{Key, Map, Named, Value};

const NAME: &str = "kubernetes.URL";

/// The parts of a URL, as written except for the host.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Url {
    scheme: String,
    /// The text after the scheme, if it is not a path.
    opaque: String,
    user: String,
    /// With the port.
    host: String,
    path: String,
    query: String,
    fragment: String,
}

impl Named for Url {
    fn type_name(&self) -> &'static str {
        NAME
    }
}

pub(super) fn functions() -> Vec<Function> {
    let url = Type::opaque(NAME);
    let target = std::slice::from_ref(&url);
    let getters: [(&'static str, Body); 5] = [
        ("getScheme", |args, _| get_part(args, |url| url.scheme.clone())),
        ("getHost", |args, _| get_part(args, |url| url.host.clone())),
        ("getHostname", |args, _| get_part(args, |url| url.host_and_port().0.to_owned())),
        ("getPort", |args, _| get_part(args, |url| url.host_and_port().1.to_owned())),
        ("getEscapedPath", |args, _| get_part(args, Url::escaped_path)),
    ];
    let mut functions: Vec<Function> =
        getters.into_iter().map(|(name, body)| Function::new(name).member(target, Type::String, body)).collect();
    functions.extend([
        Function::new("url")
            .global(&[Type::String], url.clone(), |args, _| match args {
                [Value::String(text)] => parse_with_fragment(text).map(Value::opaque).map_err(|reason| {
                    Error::evaluate(format!("URL parse error during conversion from string: {reason}"))
                }),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST)
            .with_result_size(|sizes| sizes.first().copied().unwrap_or(1)),
        Function::new("isURL").global(&[Type::String], Type::Bool, |args, _| match args {
            [Value::String(text)] => Ok(Value::Bool(parse_request_uri(text).is_ok())),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("getQuery").member(
            target,
            Type::map(Type::String, Type::list(Type::String)),
            |args, _| match args {
                [url] => Ok(Value::Map(Map::new(url.as_opaque::<Url>()?.query()))),
                _ => Err(Error::no_such_overload()),
            },
        ),
    ]);
    functions
}

fn get_part(args: &[Value], getter: fn(&Url) -> String) -> Result<Value, Error> {
    match args {
        [url] => Ok(Value::string(getter(url.as_opaque()?))),
        _ => Err(Error::no_such_overload()),
    }
}

/// Parses a request URI, splitting off its fragment.
fn parse_with_fragment(text: &str) -> Result<Url, String> {
    parse_request_uri(text)?;
    let (address, fragment) = text.split_once('#').unwrap_or((text, ""));
    unescape(fragment, Component::Path).map_err(|reason| parse_error(text, &reason))?;
    Ok(Url { fragment: fragment.to_owned(), ..parse_request_uri(address)? })
}

fn parse_error(text: &str, reason: &str) -> String {
    format!("parse {}: {reason}", quote(text))
}

/// Parses a request URI: an absolute path or URL. The error is Go's.
pub(super) fn parse_request_uri(text: &str) -> Result<Url, String> {
    parse(text).map_err(|reason| parse_error(text, &reason))
}

/// Whether Go's `url.ParseRequestURI` accepts `text`.
#[must_use]
pub fn is_request_uri(text: &str) -> bool {
    parse(text).is_ok()
}

fn parse(text: &str) -> Result<Url, String> {
    if text.bytes().any(|b| b < b' ' || b == 0x7f) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    if text.is_empty() {
        return Err("empty url".to_owned());
    }
    let mut url = Url::default();
    if text == "*" {
        return Ok(Url { path: "*".to_owned(), ..url });
    }
    let mut rest = text;
    if let Some((scheme, after)) = text.split_once(':') {
        let is_scheme = scheme.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'-' | b'.'));
        if scheme.is_empty() {
            return Err("missing protocol scheme".to_owned());
        }
        if is_scheme && scheme.starts_with(|c: char| c.is_ascii_alphabetic()) {
            url.scheme = scheme.to_ascii_lowercase();
            rest = after;
        }
    }
    let (before, query) = rest.split_once('?').unwrap_or((rest, ""));
    url.query = query.to_owned();
    if !before.starts_with('/') {
        if url.scheme.is_empty() {
            return Err("invalid URI for request".to_owned());
        }
        url.opaque = before.to_owned();
        return Ok(url);
    }
    let mut path = before;
    if let Some(after) = before.strip_prefix("//").filter(|_| !url.scheme.is_empty()) {
        let end = after.find('/').unwrap_or(after.len());
        let (authority, after) = after.split_at(end);
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&b);
        if !user.bytes().all(is_allowed) {
            return Err("net/url: invalid userinfo".to_owned());
        }
        unescape(user, Component::Path)?;
        (url.user, url.host, path) = (user.to_owned(), parse_host(host)?, after);
    }
    unescape(path, Component::Path)?;
    url.path = path.to_owned();
    Ok(url)
}

fn parse_host(host: &str) -> Result<String, String> {
    let port = match host.strip_prefix('[') {
        Some(inside) => inside.rsplit_once(']').ok_or("missing ']' in host")?.1,
        None => host.rfind(':').map_or("", |colon| &host[colon..]),
    };
    if !is_port(port) {
        return Err(format!("invalid port {} after host", quote(port)));
    }
    unescape(host, Component::Host)
}

/// Whether `text` is empty, or a colon followed by zero or more digits.
fn is_port(text: &str) -> bool {
    text.is_empty() || text.strip_prefix(':').is_some_and(|port| port.bytes().all(|b| b.is_ascii_digit()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Component {
    Host,
    Path,
    Query,
}

/// Decodes percent escapes.
fn unescape(text: &str, component: Component) -> Result<String, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = after;
        match first {
            b'%' => {
                let code = after.get(..2).and_then(|code| std::str::from_utf8(code).ok());
                let code = code.filter(|code| code.bytes().all(|b| b.is_ascii_hexdigit()));
                let code = code.and_then(|code| u8::from_str_radix(code, 16).ok());
                // In a host, only non-ASCII bytes and the `%` before a zone may be escaped.
                match code.filter(|code| component != Component::Host || *code >= 0x80 || *code == b'%') {
                    Some(code) => out.push(code),
                    None => {
                        let escape = String::from_utf8_lossy(after.get(..2).unwrap_or(after));
                        return Err(format!("invalid URL escape {}", quote(&format!("%{escape}"))));
                    }
                }
                rest = &after[2..];
            }
            b'+' if component == Component::Query => out.push(b' '),
            b if component == Component::Host && b.is_ascii() && !is_host_byte(*b) => {
                return Err(format!("invalid character {} in host name", quote(&char::from(*b).to_string())));
            }
            b => out.push(*b),
        }
    }
    Ok(String::from_utf8_lossy(&out).into_owned())
}

fn is_host_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"".contains(&b)
}

impl Url {
    /// An IPv6 address is returned without its brackets.
    fn host_and_port(&self) -> (&str, &str) {
        let colon = self.host.rfind(':').filter(|colon| is_port(&self.host[*colon..]));
        let (host, port) = colon.map_or((&*self.host, ""), |colon| (&self.host[..colon], &self.host[colon + 1..]));
        (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
    }

    /// The path as written if that is a valid encoding, or else escaped.
    fn escaped_path(&self) -> String {
        let is_unescaped = |b: u8| b.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&b);
        if self.path.bytes().all(|b| is_unescaped(b) || b"!'()*[]%".contains(&b)) {
            return self.path.clone();
        }
        let path = unescape(&self.path, Component::Path).unwrap_or_default();
        path.bytes().fold(String::new(), |mut out, b| {
            if is_unescaped(b) {
                out.push(char::from(b))
            } else {
                out.push_str(&format!("%{b:02X}"))
            }
            out
        })
    }

    /// The query's values by name. Malformed pairs are skipped.
    fn query(&self) -> BTreeMap<Key, Value> {
        let mut values_by_name: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for pair in self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let (Ok(name), Ok(value)) = (unescape(name, Component::Query), unescape(value, Component::Query)) {
                values_by_name.entry(name).or_default().push(Value::string(value));
            }
        }
        values_by_name.into_iter().map(|(name, values)| (Key::String(name.into()), Value::list(values))).collect()
    }
}
