//! `'%s has %d'.format([name, count])`: the first version of cel-go's formats, in American English.

use std::fmt::Write;

use trireme_machinery::go;

use crate::error::Error;
use crate::function::{Function, price};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Key, Map, Value, seconds};

/// The default precision.
const DIGITS: usize = 6;
/// The maximum precision.
const MAX_DIGITS: usize = 1000;

pub(super) fn functions() -> Vec<Function> {
    let format =
        Function::new("format").member(
            &[Type::String, Type::list(Type::Dyn)],
            Type::String,
            |args, meter| match args {
                [Value::String(format), Value::List(list)] => formatted(format, list.as_slice(), meter),
                _ => Err(Error::no_such_overload()),
            },
        );
    vec![format.priced(|sizes| price::traverse(sizes.first().copied().unwrap_or(1)))]
}

/// How an argument is formatted.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Clause {
    Text,
    Decimal,
    /// Fixed-point, with this precision.
    Fixed(usize),
    Scientific(usize),
    Binary,
    Octal,
    Hexadecimal {
        upper: bool,
    },
}

/// A piece of a format.
pub(crate) enum Piece<'f> {
    Text(&'f str),
    /// The argument with this index.
    Argument(usize, Clause),
}

/// Splits a format that has `count` arguments into its pieces, up to the first error.
pub(crate) fn pieces(format: &str, count: usize) -> impl Iterator<Item = Result<Piece<'_>, String>> {
    let (mut rest, mut index) = (format, 0);
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some(clause) = rest.strip_prefix('%') else {
            let (text, after) = rest.split_at(rest.find('%').unwrap_or(rest.len()));
            rest = after;
            return Some(Ok(Piece::Text(text)));
        };
        if let Some(after) = clause.strip_prefix('%') {
            rest = after;
            return Some(Ok(Piece::Text("%")));
        }
        rest = "";
        if clause.is_empty() {
            return Some(Err("unexpected end of string".to_owned()));
        }
        if index >= count {
            return Some(Err(format!("index {index} out of range")));
        }
        index += 1;
        Some(match read(clause) {
            Ok((clause, after)) => {
                rest = after;
                Ok(Piece::Argument(index - 1, clause))
            }
            Err(why) => Err(format!("could not parse formatting clause: {why}")),
        })
    })
}

/// The clause at the start of `text`, and what follows it.
fn read(text: &str) -> Result<(Clause, &str), String> {
    let (digits, text) = match text.strip_prefix('.') {
        None => (DIGITS, text),
        Some(after) => {
            let end = after.find(|c: char| !c.is_ascii_digit());
            let (number, after) = end
                .map(|end| after.split_at(end))
                .ok_or("error while parsing precision: could not find end of precision specifier")?;
            let digits: usize = number.parse().map_err(|_| {
                let number = go::quote(number);
                format!("error while parsing precision: error while converting precision to integer: strconv.Atoi: parsing {number}: invalid syntax")
            })?;
            if digits > MAX_DIGITS {
                return Err(format!(
                    "error while parsing precision: precision {digits} exceeds maximum allowed precision {MAX_DIGITS}"
                ));
            }
            (digits, after)
        }
    };
    let mut characters = text.chars();
    let clause = match characters.next().unwrap_or_default() {
        's' => Clause::Text,
        'd' => Clause::Decimal,
        'f' => Clause::Fixed(digits),
        'e' => Clause::Scientific(digits),
        'b' => Clause::Binary,
        'o' => Clause::Octal,
        'x' => Clause::Hexadecimal { upper: false },
        'X' => Clause::Hexadecimal { upper: true },
        other => return Err(format!("unrecognized formatting clause \"{other}\"")),
    };
    Ok((clause, characters.as_str()))
}

impl Clause {
    /// The error if the clause rejects this type; `None` if it accepts it or may do so.
    pub(crate) fn refuses(self, ty: &Type) -> Option<String> {
        use Type::{Bool, Bytes, Double, Dyn, Int, String, Uint};
        let (takes, what) = match self {
            _ if matches!(ty, Dyn) => return None,
            Self::Text => (
                !matches!(ty, Type::Object(_) | Type::Opaque(..) | Type::Param(_) | Type::Error),
                "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps",
            ),
            Self::Decimal => (matches!(ty, Int | Uint), "decimal clause can only be used on integers"),
            // A string can denote NaN or infinity.
            Self::Fixed(_) => (matches!(ty, Double | String), "fixed-point clause can only be used on doubles"),
            Self::Scientific(_) => (matches!(ty, Double | String), "scientific clause can only be used on doubles"),
            Self::Binary => (matches!(ty, Int | Uint | Bool), "only integers and bools can be formatted as binary"),
            Self::Octal => (matches!(ty, Int | Uint), "octal clause can only be used on integers"),
            Self::Hexadecimal { .. } => (
                matches!(ty, Int | Uint | String | Bytes),
                "only integers, byte buffers, and strings can be formatted as hex",
            ),
        };
        (!takes).then(|| format!("error during formatting: {what}, was given {}", ty.name()))
    }

    fn write(self, value: &Value) -> Result<String, String> {
        let refused = || self.refuses(&value.type_of()).unwrap_or_default();
        Ok(match (self, value) {
            (Self::Text, value) => text(value).ok_or_else(refused)?,
            (Self::Decimal, Value::Int(value)) => value.to_string(),
            (Self::Decimal, Value::Uint(value)) => value.to_string(),
            (Self::Fixed(digits), value) => local(number(value).ok_or_else(refused)?, |value| fixed(value, digits)),
            (Self::Scientific(digits), value) => {
                local(number(value).ok_or_else(refused)?, |value| scientific(value, digits))
            }
            (Self::Binary, Value::Bool(value)) => u8::from(*value).to_string(),
            (Self::Hexadecimal { upper }, Value::String(text)) => hexadecimal(text.as_bytes(), upper),
            (Self::Hexadecimal { upper }, Value::Bytes(bytes)) => hexadecimal(bytes, upper),
            (_, Value::Int(value)) => {
                let sign = if *value < 0 { "-" } else { "" };
                format!("{sign}{}", self.digits(value.unsigned_abs()).ok_or_else(refused)?)
            }
            (_, Value::Uint(value)) => self.digits(*value).ok_or_else(refused)?,
            _ => return Err(refused()),
        })
    }

    /// A number in the base of the clause.
    fn digits(self, value: u64) -> Option<String> {
        match self {
            Self::Binary => Some(format!("{value:b}")),
            Self::Octal => Some(format!("{value:o}")),
            Self::Hexadecimal { upper: false } => Some(format!("{value:x}")),
            Self::Hexadecimal { upper: true } => Some(format!("{value:X}")),
            _ => None,
        }
    }
}

fn formatted(format: &str, args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let mut out = String::new();
    for piece in pieces(format, args.len()) {
        match piece.map_err(Error::evaluate)? {
            Piece::Text(text) => out.push_str(text),
            Piece::Argument(index, clause) => {
                let value = args.get(index).unwrap_or(&Value::Null);
                // Escaping can make a string up to six times longer.
                meter.grow(value.weight().saturating_mul(6).saturating_add(out.len() as u64))?;
                out.push_str(&clause.write(value).map_err(Error::evaluate)?);
            }
        }
    }
    Ok(Value::string(out))
}

/// Formats a value for `%s`.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::List(list) => {
            let items = list.iter().map(inner).collect::<Option<Vec<_>>>()?;
            Some(format!("[{}]", items.join(", ")))
        }
        Value::Map(map) if map.object_type().is_none() => entries(map),
        Value::Map(_) | Value::Opaque(_) | Value::Fields(_) | Value::Optional(_) => None,
        other => Some(other.to_string()),
    }
}

fn entries(map: &Map) -> Option<String> {
    let entry = |(key, value): (&Key, &Value)| Some((inner(&key.value())?, inner(value)?));
    let mut entries = map.iter().map(entry).collect::<Option<Vec<_>>>()?;
    entries.sort();
    let entries: Vec<String> = entries.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
    Some(format!("{{{}}}", entries.join(", ")))
}

/// Formats a value inside a list or map, as a CEL literal.
fn inner(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(go::quote(text)),
        Value::Bytes(bytes) => Some(format!("b{}", go::quote(&String::from_utf8_lossy(bytes)))),
        Value::Double(value) if value.is_finite() => Some(format!("{value:.DIGITS$}")),
        Value::Double(value) => Some(go::quote(&go::float(*value))),
        Value::Duration(nanoseconds) => Some(format!("duration(\"{}\")", seconds(*nanoseconds))),
        Value::Timestamp(at) => Some(format!("timestamp(\"{at}\")")),
        other => text(other),
    }
}

/// A value as a number, including strings that denote NaN or infinity.
fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Double(value) => Some(*value),
        Value::String(text) => match &**text {
            "NaN" => Some(f64::NAN),
            "Infinity" => Some(f64::INFINITY),
            "-Infinity" => Some(f64::NEG_INFINITY),
            _ => None,
        },
        _ => None,
    }
}

/// Formats a number for American English.
fn local(value: f64, finite: impl Fn(f64) -> String) -> String {
    match value {
        value if value.is_nan() => "NaN".to_owned(),
        f64::INFINITY => "∞".to_owned(),
        f64::NEG_INFINITY => "-∞".to_owned(),
        value => finite(value),
    }
}

/// With commas between thousands.
fn fixed(value: f64, digits: usize) -> String {
    let plain = format!("{value:.digits$}");
    let whole = plain.find('.').unwrap_or(plain.len());
    let sign = usize::from(plain.starts_with('-'));
    let mut out = String::with_capacity(plain.len() + whole / 3);
    for (place, character) in plain.char_indices() {
        if place > sign && place < whole && (whole - place).is_multiple_of(3) {
            out.push(',');
        }
        out.push(character);
    }
    out
}

/// `2.718280 × 10⁰⁰`
fn scientific(value: f64, digits: usize) -> String {
    let plain = format!("{value:.digits$e}");
    let (mantissa, exponent) = plain.split_once('e').unwrap_or((plain.as_str(), "0"));
    let mut out = format!("{mantissa}\u{202f}×\u{202f}10");
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if exponent < 0 {
        out.push('⁻');
    }
    for digit in format!("{:02}", exponent.abs()).bytes() {
        out.push(['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'][usize::from(digit - b'0') % 10]);
    }
    out
}

fn hexadecimal(bytes: &[u8], upper: bool) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut out, byte| {
        _ = if upper { write!(out, "{byte:02X}") } else { write!(out, "{byte:02x}") };
        out
    })
}
