//! Validates IP addresses and CIDRs (upstream's `util/validation/ip.go`, with `StrictIPCIDRValidation`).
//!
//! Ambiguous forms (`010.0.0.1`, `::ffff:10.0.0.1`, `10.0.0.1/8`) used to be valid. They are rejected now, but an
//! existing object may [keep](allow_existing_legacy_forms) them.

use std::collections::HashSet;
use std::net::IpAddr;

use serde_json::Value;
use trireme_machinery::cidr;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::check::JsonField;

const LEADING_ZEROS: &str = "must not have leading 0s";
const MAPPED: &str = "must not be an IPv4-mapped IPv6 address";
const CIDR_LEADING_ZEROS: &str = "must not have leading 0s in IP or prefix length";
const CIDR_MAPPED: &str = "must not have an IPv4-mapped IPv6 address";
const HOST_BITS: &str = "must not have bits set beyond the prefix length";

fn without_leading_zeros(text: &str) -> String {
    let numbers = text.split_inclusive(['.', ':', '/']).map(|mut number| {
        while let [b'0', next, ..] = number.as_bytes()
            && next.is_ascii_hexdigit()
        {
            number = &number[1..];
        }
        number
    });
    numbers.collect()
}

/// Parses an address in any form that was ever valid.
pub(crate) fn parse(text: &str) -> Option<IpAddr> {
    let ip: IpAddr = text.parse().or_else(|_| without_leading_zeros(text).parse()).ok()?;
    Some(ip.to_canonical())
}

/// Parses a CIDR in any form that was ever valid.
pub(crate) fn parse_cidr(text: &str) -> Option<(IpAddr, u8)> {
    let (ip, bits) = cidr::parse(&without_leading_zeros(text))?;
    Some(if is_mapped(ip) && bits >= 96 { (ip.to_canonical(), bits - 96) } else { (ip, bits) })
}

fn is_mapped(ip: IpAddr) -> bool {
    ip != ip.to_canonical()
}

/// Validates an address.
pub(crate) fn validate_address(path: &Path, text: &str) -> ErrorList {
    let detail = match text.parse() {
        Ok(ip) if is_mapped(ip) => MAPPED,
        Ok(_) => return ErrorList::new(),
        Err(_) if parse(text).is_some() => LEADING_ZEROS,
        Err(_) => "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
    };
    vec![field::invalid(path, text, detail)]
}

/// Validates a CIDR.
pub(crate) fn validate_cidr(path: &Path, text: &str) -> ErrorList {
    let detail = match cidr::parse(text) {
        Some((ip, _)) if is_mapped(ip) => CIDR_MAPPED,
        Some((ip, bits)) if cidr::network(ip, bits) != ip => HOST_BITS,
        Some(_) => return ErrorList::new(),
        None if parse_cidr(text).is_some() => CIDR_LEADING_ZEROS,
        None => "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
    };
    vec![field::invalid(path, text, detail)]
}

/// Validates an address in a field that accepts only canonical forms.
pub(crate) fn validate_canonical_address(path: &Path, text: &str) -> ErrorList {
    require_canonical(validate_address(path, text), path, text, parse(text).map(|ip| ip.to_string()))
}

/// Validates a CIDR in a field that accepts only canonical forms.
pub(crate) fn validate_canonical_cidr(path: &Path, text: &str) -> ErrorList {
    require_canonical(validate_cidr(path, text), path, text, parse_cidr(text).map(|(ip, bits)| format!("{ip}/{bits}")))
}

fn require_canonical(errors: ErrorList, path: &Path, text: &str, canonical: Option<String>) -> ErrorList {
    match canonical.filter(|canonical| errors.is_empty() && canonical != text) {
        Some(canonical) => vec![field::invalid(path, text, format!("must be in canonical form ({canonical:?})"))],
        None => errors,
    }
}

/// Removes the errors about legacy forms that are among the old object's `existing` values.
pub(crate) fn allow_existing_legacy_forms<'a>(existing: impl IntoIterator<Item = &'a str>, errors: &mut ErrorList) {
    let existing: HashSet<&str> = existing.into_iter().collect();
    errors.retain(|error| {
        let is_legacy_form =
            [LEADING_ZEROS, MAPPED, CIDR_LEADING_ZEROS, CIDR_MAPPED, HOST_BITS].contains(&error.detail.as_str());
        !(is_legacy_form
            && error.bad_value.as_ref().and_then(Value::as_str).is_some_and(|text| existing.contains(text)))
    });
}

/// Warns about an address that is not in canonical form.
pub(crate) fn address_warning(node: &JsonField<'_>) -> Option<String> {
    let (path, text) = (&node.path, node.text());
    let canonical = parse(text).map(|ip| ip.to_string()).filter(|canonical| canonical != text)?;
    Some(if validate_address(path, text).is_empty() {
        format!("{path}: IPv6 address {text:?} should be in RFC 5952 canonical format ({canonical:?})")
    } else {
        format!("{path}: non-standard IP address {text:?} is invalid: use {canonical:?}")
    })
}

/// Warns about a CIDR that is not in canonical form.
pub(crate) fn cidr_warnings(node: &JsonField<'_>) -> Vec<String> {
    let (path, text, mut warnings) = (&node.path, node.text(), Vec::new());
    let Some((ip, bits)) = parse_cidr(text) else { return warnings };
    let network = cidr::network(ip, bits);
    let canonical = format!("{network}/{bits}");
    if network != ip {
        let single = format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 });
        warnings.push(format!(
            "{path}: CIDR value {text:?} is ambiguous in this context (should be {canonical:?} or {single:?}?)"
        ));
    }
    if cidr::parse(text).is_none_or(|(ip, _)| is_mapped(ip)) {
        warnings.push(format!("{path}: non-standard CIDR value {text:?} is invalid: use {canonical:?}"));
    }
    if warnings.is_empty() && canonical != text {
        warnings
            .push(format!("{path}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({canonical:?})"));
    }
    warnings
}
