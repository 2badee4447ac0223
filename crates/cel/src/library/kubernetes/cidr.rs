//! CIDR ranges: `cidr('192.168.0.0/24').containsIP('192.168.0.1')`.

use std::net::IpAddr;

use trireme_machinery::cidr::{self, network};
use trireme_machinery::go::quote;

use super::{READ_COST, ip};
use crate::error::Error;
use crate::estimate::Range;
use crate::function::{ArgEstimate, Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Named, Value};

const NAME: &str = "net.CIDR";

/// An unmasked address and its prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cidr {
    address: IpAddr,
    bits: u8,
}

impl Named for Cidr {
    fn type_name(&self) -> &'static str {
        NAME
    }

    /// The prefix length in bytes.
    fn size(&self) -> u64 {
        u64::from(self.bits).div_ceil(8)
    }
}

impl Cidr {
    fn parse(text: &str) -> Result<Self, Error> {
        let error = |reason: String| {
            let prefix = "network address parse error during conversion from string";
            Error::evaluate(format!("{prefix}: {reason}"))
        };
        match cidr::parse(text) {
            Some((IpAddr::V6(address), _)) if address.to_ipv4_mapped().is_some() => {
                Err(error(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text))))
            }
            Some((address, bits)) => Ok(Self { address, bits }),
            None => {
                let prefix = "network address parse error during conversion from string";
                Err(error(format!("{prefix}: netip.ParsePrefix({}): {}", quote(text), parse_error(text))))
            }
        }
    }

    fn contains(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4() && network(self.address, self.bits) == network(address, self.bits)
    }
}

/// Go's error for an invalid CIDR.
fn parse_error(text: &str) -> String {
    let Some((address, bits)) = text.rsplit_once('/') else { return "no '/'".to_owned() };
    let Ok(parsed) = address.parse::<IpAddr>() else { return ip::parse_error(address) };
    let well_formed =
        !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit()) && (bits == "0" || !bits.starts_with('0'));
    let max_bits = if parsed.is_ipv4() { 32 } else { 128 };
    if well_formed && bits.parse::<u32>().is_ok_and(|bits| bits > max_bits) {
        return "prefix length out of range".to_owned();
    }
    format!("bad bits after slash: {}", quote(bits))
}

pub(super) fn functions() -> Vec<Function> {
    let (cidr, ip) = (Type::opaque(NAME), Type::opaque(ip::NAME));
    let target = std::slice::from_ref(&cidr);
    vec![
        Function::new("cidr")
            .global(&[Type::String], cidr.clone(), |args, _| match args {
                [Value::String(text)] => Cidr::parse(text).map(Value::opaque),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST),
        Function::new("isCIDR")
            .global(&[Type::String], Type::Bool, |args, _| match args {
                [Value::String(text)] => Ok(Value::Bool(Cidr::parse(text).is_ok())),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST),
        Function::new("ip").member(target, ip.clone(), |args, _| unary(args, |cidr| Value::opaque(cidr.address))),
        Function::new("prefixLength")
            .member(target, Type::Int, |args, _| unary(args, |cidr| Value::Int(cidr.bits.into()))),
        Function::new("masked").member(target, cidr.clone(), |args, _| {
            unary(args, |cidr| Value::opaque(Cidr { address: network(cidr.address, cidr.bits), ..cidr }))
        }),
        Function::new("string").global(target, Type::String, |args, _| {
            unary(args, |cidr| Value::string(format!("{}/{}", cidr.address, cidr.bits)))
        }),
        // The cost of these depends on how many bits are compared, so they charge it themselves.
        Function::new("containsIP")
            .member(&[cidr.clone(), Type::String], Type::Bool, contains_ip)
            .with_cost(|_| 0)
            .with_estimate(|args| (COMPARE_COST.plus(parse_cost(args)), None))
            .member(&[cidr.clone(), ip], Type::Bool, contains_ip)
            .with_cost(|_| 0)
            .with_estimate(|_| (COMPARE_COST, None)),
        Function::new("containsCIDR")
            .member(&[cidr.clone(), Type::String], Type::Bool, contains_cidr)
            .with_cost(|_| 0)
            .with_estimate(|args| (MASK_AND_COMPARE_COST.plus(parse_cost(args)), None))
            .member(&[cidr.clone(), cidr.clone()], Type::Bool, contains_cidr)
            .with_cost(|_| 0)
            .with_estimate(|_| (MASK_AND_COMPARE_COST, None)),
    ]
}

/// The cost of comparing two addresses of 4 to 16 bytes, without and with masking one first.
const COMPARE_COST: Range = Range { min: 1, max: 4 };
const MASK_AND_COMPARE_COST: Range = Range { min: 3, max: 7 };

/// The cost of parsing the argument.
fn parse_cost(args: &[ArgEstimate]) -> Range {
    args.get(1).map_or(Range::UNKNOWN, |text| text.size.map(cost::traverse))
}

fn unary(args: &[Value], function: fn(Cidr) -> Value) -> Result<Value, Error> {
    Ok(function(*args.first().ok_or_else(Error::no_such_overload)?.as_opaque()?))
}

fn contains_ip(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [cidr, other] = args else { return Err(Error::no_such_overload()) };
    let cidr: &Cidr = cidr.as_opaque()?;
    meter.charge(cost::traverse(2 * Named::size(cidr)))?;
    let address = match other {
        Value::String(text) => {
            meter.charge(cost::traverse(other.size()))?;
            ip::parse(text)?
        }
        other => *other.as_opaque()?,
    };
    Ok(Value::Bool(cidr.contains(address)))
}

fn contains_cidr(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [cidr, other] = args else { return Err(Error::no_such_overload()) };
    let cidr: &Cidr = cidr.as_opaque()?;
    let size = Named::size(cidr);
    meter.charge(cost::traverse(2 * size) + cost::traverse(size) + 1)?;
    let inner: Cidr = match other {
        Value::String(text) => {
            meter.charge(cost::traverse(other.size()))?;
            Cidr::parse(text)?
        }
        other => *other.as_opaque()?,
    };
    Ok(Value::Bool(cidr.bits <= inner.bits && cidr.contains(inner.address)))
}
