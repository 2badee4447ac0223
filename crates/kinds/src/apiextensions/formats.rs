//! The string formats that kube-openapi's `strfmt` validates. Others are ignored.

use std::net::Ipv6Addr;
use std::sync::LazyLock;

use jiff::civil::Date;
use regex::Regex;
use trireme_machinery::{infallible, names};

/// Whether a string matches a pattern, which is compiled once.
macro_rules! is_match {
    ($text:expr, $pattern:expr) => {{
        static PATTERN: LazyLock<Regex> = LazyLock::new(|| infallible::regex($pattern));
        PATTERN.is_match($text)
    }};
}

const SECOND: i64 = 1_000_000_000;
/// Duration units: their symbols, name prefixes and nanoseconds.
const UNITS: [(&[&str], &str, i64); 8] = [
    (&["ns"], "nano", 1),
    (&["us", "µs"], "micro", 1_000),
    (&["ms"], "milli", 1_000_000),
    (&["s"], "sec", SECOND),
    (&["m"], "min", 60 * SECOND),
    (&["h", "hr"], "hour", 3600 * SECOND),
    (&["d"], "day", 24 * 3600 * SECOND),
    (&["w", "wk"], "week", 7 * 24 * 3600 * SECOND),
];

/// Whether this format applies to this type. Other formats are ignored.
pub(super) fn is_known(ty: &str, format: &str) -> bool {
    match ty {
        "" | "string" => validator(format).is_some(),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    }
}

/// Whether a string is valid in a format.
pub(super) fn is_valid(format: &str, text: &str) -> bool {
    validator(format).is_none_or(|validate| validate(text))
}

/// Whether a number is in range for this type and format.
pub(super) fn is_in_range(ty: &str, format: &str, number: f64) -> bool {
    match (ty, format) {
        ("integer", "int32") => f64::from(number as i32) == number,
        ("integer", _) => number as i64 as f64 == number,
        ("number", "float") => (number as f32).is_finite(),
        _ => true,
    }
}

/// Parses a duration in Go's or Scala's notation (`3 days`, `1w2d`) into nanoseconds.
pub(super) fn parse_duration(text: &str) -> Option<i64> {
    static TERM: LazyLock<Regex> = LazyLock::new(|| infallible::regex(r"([0-9]+)\s*([A-Za-zµ]+)"));
    let nanos = |term: regex::Captures<'_>| {
        let unit = term[2].to_ascii_lowercase();
        let (.., unit_nanos) =
            UNITS.iter().find(|(symbols, name, _)| symbols.contains(&&*unit) || unit.starts_with(name))?;
        Some(term[1].parse::<i64>().ok()?.saturating_mul(*unit_nanos))
    };
    let as_scala = || TERM.captures_iter(text).filter_map(nanos).reduce(i64::saturating_add);
    trireme_machinery::duration::parse(text).ok().or_else(as_scala)
}

/// The validator for a string format. Dashes in the format's name are ignored.
fn validator(format: &str) -> Option<fn(&str) -> bool> {
    Some(match format.replace('-', "").as_str() {
        "bsonobjectid" => |text| is_match!(text, "^[[:xdigit:]]{24}$"),
        "byte" => |text| text.len().is_multiple_of(4) && is_match!(text, "^[A-Za-z0-9+/]+={0,2}$"),
        "cidr" => is_cidr,
        "creditcard" => is_credit_card,
        "date" => is_date,
        "datetime" => is_date_time,
        "duration" => |text| parse_duration(text).is_some(),
        "email" => is_email,
        "hexcolor" => |text| is_match!(text, "^#?([[:xdigit:]]{3}){1,2}$"),
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && address_bits(text).is_some(),
        "ipv6" => |text| text.parse::<Ipv6Addr>().is_ok(),
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "k8slongname" => |text| names::is_dns1123_subdomain(text).is_empty(),
        "k8sshortname" => |text| names::is_dns1123_label(text).is_empty(),
        "mac" => is_mac,
        "password" => |_| true,
        "rgbcolor" => is_rgb_color,
        "ssn" => |text| is_match!(text, "^[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}$"),
        "uri" => trireme_cel::is_request_uri,
        "uuid" => is_uuid,
        "uuid3" => |text| is_uuid(text) && is_match!(&text.replace('-', ""), "^.{12}3"),
        "uuid4" => |text| is_uuid(text) && is_match!(&text.replace('-', ""), "^.{12}4...[89abAB]"),
        "uuid5" => |text| is_uuid(text) && is_match!(&text.replace('-', ""), "^.{12}5...[89abAB]"),
        _ => return None,
    })
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && text.parse::<Date>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    let Some((date, time)) = text.split_once(['T', 't']) else { return false };
    is_date(date) && is_match!(time, "^([01][0-9]|2[0-3])(:[0-5][0-9]){2}(.[0-9]+)?([Zz]|[+-][0-9]{2}:[0-9]{2})$")
}

/// One RFC 5322 address, as Go's `mail.ParseAddress` accepts it: bare, after a name, or alone in a group.
fn is_email(text: &str) -> bool {
    const LETTER: &str = r#"[^[:cntrl:] ()<>\[\]:;@\\,."]"#;
    const QUOTED: &str = r#"([^[:cntrl:]"\\]|\t|\\[^[:cntrl:]])"#;
    const SPACE: &str = r"[ \t]*";
    is_match!(text, &{
        let atoms = format!(r"{LETTER}+(\.{LETTER}+)*");
        let address = format!(r#"{SPACE}({atoms}|"{QUOTED}+")@{SPACE}({atoms}|\[(IPv6:)?[[:xdigit:].:]+\])"#);
        let name = format!(r#"({LETTER}|[. \t]|"{QUOTED}*")+"#);
        let mailbox = format!(r"({address}|({name})?<{address}>){SPACE}(\(.*\){SPACE})?");
        format!("^({mailbox}|{name}:{mailbox};{SPACE})$")
    })
}

fn is_uuid(text: &str) -> bool {
    is_match!(text, "^[[:xdigit:]]{8}(-?[[:xdigit:]]{4}){3}-?[[:xdigit:]]{12}$")
}

/// Labels followed by an alphabetic top-level domain, or a single label, which may have a dash only as its second
/// character.
fn is_hostname(text: &str) -> bool {
    let is_within_limits = text.len() <= 255 && text.split('.').all(|label| label.len() <= 63);
    is_within_limits
        && (is_match!(text, r"^([0-9\pS\pL]([-0-9\pS\pL]*[0-9\pS\pL])?\.)+\pL{2,}$")
            || is_match!(text, r"^[0-9\pS\pL]-?[0-9\pS\pL]*$"))
}

/// The number of bits in an IP address. IPv4 octets may have leading zeros.
fn address_bits(text: &str) -> Option<u8> {
    if text.split('.').count() == 4 && text.split('.').all(|number| parse_decimal(number).is_some()) {
        return Some(32);
    }
    text.parse::<Ipv6Addr>().ok().map(|_| 128)
}

fn parse_decimal(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn is_cidr(text: &str) -> bool {
    let bits = text.split_once('/').and_then(|(address, prefix)| address_bits(address).zip(parse_decimal(prefix)));
    bits.is_some_and(|(address, prefix)| prefix <= address)
}

/// 6, 8 or 20 bytes, in groups of one or two, or without separators.
fn is_mac(text: &str) -> bool {
    is_match!(text, "^([[:xdigit:]]{12}|[[:xdigit:]]{16}|[[:xdigit:]]{40})$")
        || [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(separator, digits)| {
            let is_group = |group: &str| group.len() == digits && group.bytes().all(|byte| byte.is_ascii_hexdigit());
            text.split(separator).all(is_group) && matches!(text.split(separator).count() * digits / 2, 6 | 8 | 20)
        })
}

fn is_rgb_color(text: &str) -> bool {
    let Some(parts) = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')')) else { return false };
    let is_byte = |part: &str| parse_decimal(part).is_some_and(|number| number.to_string() == part);
    parts.split(',').count() == 3 && parts.split(',').map(str::trim).all(is_byte)
}

/// The weighted sum of an ISBN's digits. X counts as ten.
fn checksum(digits: &str, weights: impl Iterator<Item = u32>) -> u32 {
    digits.chars().zip(weights).map(|(digit, weight)| digit.to_digit(10).unwrap_or(10) * weight).sum()
}

fn is_isbn10(text: &str) -> bool {
    let digits = text.replace([' ', '-'], "");
    is_match!(&digits, "^[0-9]{9}[0-9X]$") && checksum(&digits, 1..).is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let digits = text.replace([' ', '-'], "");
    is_match!(&digits, "^[0-9]{13}$") && checksum(&digits, [1, 3].into_iter().cycle()).is_multiple_of(10)
}

/// The number of a known issuer, with Luhn's check digit.
fn is_credit_card(text: &str) -> bool {
    const ISSUER_PATTERN: &str =
        "^(4.{12}(...)?|5[1-5].{14}|6(011|5..).{12}|3[47].{13}|3(0[0-5]|[68].).{11}|(2131|1800|35...).{11})$";
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let weighted =
        digits.bytes().rev().zip([1, 2].into_iter().cycle()).map(|(digit, weight)| u32::from(digit - b'0') * weight);
    is_match!(&digits, ISSUER_PATTERN) && weighted.map(|n: u32| n / 10 + n % 10).sum::<u32>().is_multiple_of(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_accepts_and_rejects() {
        for (format, valid, invalid) in [
            ("bsonobjectid", "507f1f77bcf86cd799439011", "507f"),
            ("byte", "ZWxpemFiZXRocG9zZXk=", "ZWxpemFiZXRocG9zZXk"),
            ("cidr", "010.0.0.0/8", "10.0.0.0/33"),
            ("creditcard", "4111-1111-1111-1111", "4111-1111-1111-1112"),
            ("date", "2014-12-15", "2014-02-30"),
            ("date-time", "2014-12-15T19:30:20.000Z", "2014-12-15 19:30Z"),
            ("duration", "3 days", "3 years"),
            ("email", "somebody@somewhere.com", "somebody"),
            ("email", "A. B <a@b>", "a b@c"),
            ("email", "\"a b\"@c", "a..b@c"),
            ("email", "a@b (c)", "a@b,c@d"),
            ("hexcolor", "#FFFFFF", "#FFFF"),
            ("hostname", "some-where.com", "somewhere.com!"),
            ("hostname", "localhost", "-a"),
            ("ipv4", "192.168.000.001", "::1"),
            ("ipv6", "::1", "127.0.0.1"),
            ("isbn10", "0321751043", "0321751044"),
            ("isbn13", "978-0321751041", "978-0321751042"),
            ("k8s-long-name", "a.b", "a..b"),
            ("k8s-short-name", "a-b", "a.b"),
            ("mac", "0102.0304.0506", "01:02-03:04:05:06"),
            ("mac", "010203040506", "0102030405"),
            ("rgbcolor", "rgb(255, 0,255)", "rgb(300,0,0)"),
            ("ssn", "111-11-1111", "111111111"),
            ("uri", "/healthz", "somewhere.com"),
            ("uri", "http://somewhere.com", "http://some where.com"),
            ("uri", "/a?%zz", "/%zz"),
            ("uri", "http://[::1]:1", "http://a:b"),
            ("uuid3", "bcd02e22-68f0-3046-a512-327cca9def8f", "025b0d74-00a2-4048-bf57-227c5111bb34"),
            ("uuid4", "025b0d74-00a2-4048-bf57-227c5111bb34", "025b0d74-00a2-4048-0f57-227c5111bb34"),
            ("uuid5", "886313e1-3b8a-5372-9b90-0c9aee199e5d", "not-a-uuid"),
        ] {
            assert_eq!((is_valid(format, valid), is_valid(format, invalid)), (true, false), "{format}");
        }
    }
}
