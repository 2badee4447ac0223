//! Addresses: `ip('192.168.0.1').isLoopback()`.

use std::net::IpAddr;

use trireme_machinery::go::quote;

use super::READ_COST;
use crate::error::Error;
use crate::function::{Body, Function};
use crate::types::Type;
use crate::value::{Named, Value};

pub(super) const NAME: &str = "net.IP";

/// An IPv4 or IPv6 address. IPv4-mapped IPv6 addresses are not allowed.
impl Named for IpAddr {
    fn type_name(&self) -> &'static str {
        NAME
    }

    fn size(&self) -> u64 {
        if self.is_ipv4() { 4 } else { 16 }
    }
}

pub(super) fn functions() -> Vec<Function> {
    let ip = Type::opaque(NAME);
    let target = std::slice::from_ref(&ip);
    let predicates: [(&'static str, Body); 5] = [
        ("isUnspecified", |args, _| predicate(args, IpAddr::is_unspecified)),
        ("isLoopback", |args, _| predicate(args, IpAddr::is_loopback)),
        ("isLinkLocalMulticast", |args, _| predicate(args, is_link_local_multicast)),
        ("isLinkLocalUnicast", |args, _| predicate(args, is_link_local_unicast)),
        ("isGlobalUnicast", |args, _| predicate(args, is_global_unicast)),
    ];
    let mut functions = vec![
        Function::new("ip")
            .global(&[Type::String], ip.clone(), |args, _| match args {
                [Value::String(text)] => parse(text).map(Value::opaque),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST),
        Function::new("isIP")
            .global(&[Type::String], Type::Bool, |args, _| match args {
                [Value::String(text)] => Ok(Value::Bool(parse(text).is_ok())),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST),
        Function::new("ip.isCanonical")
            .global(&[Type::String], Type::Bool, |args, _| match args {
                [Value::String(text)] => Ok(Value::Bool(parse(text)?.to_string() == **text)),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(|sizes| sizes.first().copied().unwrap_or(1).div_ceil(5)),
        Function::new("family").member(target, Type::Int, |args, _| match args {
            [ip] => Ok(Value::Int(if ip.as_opaque::<IpAddr>()?.is_ipv4() { 4 } else { 6 })),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("string").global(target, Type::String, |args, _| match args {
            [ip] => Ok(Value::string(ip.as_opaque::<IpAddr>()?.to_string())),
            _ => Err(Error::no_such_overload()),
        }),
    ];
    functions.extend(predicates.into_iter().map(|(name, body)| Function::new(name).member(target, Type::Bool, body)));
    functions
}

fn predicate(args: &[Value], test: fn(&IpAddr) -> bool) -> Result<Value, Error> {
    match args {
        [ip] => Ok(Value::Bool(test(ip.as_opaque()?))),
        _ => Err(Error::no_such_overload()),
    }
}

/// Parses an address.
pub(super) fn parse(text: &str) -> Result<IpAddr, Error> {
    let quoted = quote(text);
    let with_zone = text.split_once('%').filter(|(ip, zone)| ip.contains(':') && !zone.is_empty());
    let has_zone = with_zone.is_some();
    match with_zone.map_or(text, |(ip, _)| ip).parse() {
        Ok(_) if has_zone => Err(Error::evaluate(format!("IP address {quoted} with zone value is not allowed"))),
        Ok(IpAddr::V6(ip)) if ip.to_ipv4_mapped().is_some() => {
            Err(Error::evaluate(format!("IPv4-mapped IPv6 address {quoted} is not allowed")))
        }
        Ok(ip) => Ok(ip),
        Err(_) => {
            let reason = parse_error(text);
            Err(Error::evaluate(format!("IP Address {quoted} parse error during conversion from string: {reason}")))
        }
    }
}

/// Go's error for an invalid address.
pub(super) fn parse_error(text: &str) -> String {
    let reason = match text.find(['.', ':', '%']) {
        None => "unable to parse IP".to_owned(),
        Some(at) if text[at..].starts_with('%') => "missing IPv6 address".to_owned(),
        Some(at) if text[at..].starts_with('.') => ipv4_error(text),
        Some(_) => ipv6_error(text),
    };
    format!("ParseAddr({}): {reason}", quote(text))
}

fn ipv4_error(text: &str) -> String {
    let fields: Vec<&str> = text.split('.').collect();
    for (index, field) in fields.iter().enumerate() {
        let rest: String = fields[index..].join(".");
        if let Some(at) = field.find(|c: char| !c.is_ascii_digit()) {
            return format!("unexpected character (at {})", quote(&rest[at..]));
        }
        if field.is_empty() {
            let rest = if index == 0 { rest } else { format!(".{rest}") };
            return format!("IPv4 field must have at least one digit (at {})", quote(&rest));
        }
        if field.len() > 1 && field.starts_with('0') {
            return "IPv4 field has octet with leading zero".to_owned();
        }
        if field.parse::<u8>().is_err() {
            return "IPv4 field has value >255".to_owned();
        }
        if index == 4 {
            return "IPv4 address too long".to_owned();
        }
    }
    "IPv4 address too short".to_owned()
}

fn ipv6_error(text: &str) -> String {
    let after = text.split_once("::").map(|(_, after)| after);
    match after {
        Some(rest) if rest.starts_with(':') => {
            format!("each colon-separated field must have at least one digit (at {})", quote(rest))
        }
        Some(rest) if rest.contains("::") => "multiple :: in address".to_owned(),
        None if text.split(':').count() < 8 => "address string too short".to_owned(),
        _ => "unexpected character".to_owned(),
    }
}

fn is_link_local_multicast(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.octets().starts_with(&[224, 0, 0]),
        IpAddr::V6(ip) => ip.segments()[0] & 0xff0f == 0xff02,
    }
}

fn is_link_local_unicast(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Private addresses are global here, as in Go.
fn is_global_unicast(ip: &IpAddr) -> bool {
    let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    !(is_broadcast || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_link_local_unicast(ip))
}
