//! `'%s has %d'.format([name, count])`: version 1 of cel-go's string formatting, in the `en_US` locale.

use std::fmt::Write;

use trireme_machinery::go;

use crate::error::Error;
use crate::function::{Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Key, Map, Value, format_seconds};

/// The default precision.
const DEFAULT_PRECISION: usize = 6;
/// The maximum precision.
const MAX_PRECISION: usize = 1000;

pub(super) fn functions() -> Vec<Function> {
    let format =
        Function::new("format").member(
            &[Type::String, Type::list(Type::Dyn)],
            Type::String,
            |args, meter| match args {
                [Value::String(format), Value::List(list)] => format_string(format, list.as_slice(), meter),
                _ => Err(Error::no_such_overload()),
            },
        );
    vec![format.with_cost(|sizes| cost::traverse(sizes.first().copied().unwrap_or(1)))]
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

/// A segment of a format string.
pub(crate) enum Piece<'f> {
    Text(&'f str),
    /// The argument with this index.
    Argument(usize, Clause),
}

/// Splits a format string that has `count` arguments into its pieces, up to the first error.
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
        Some(match parse_clause(clause) {
            Ok((clause, after)) => {
                rest = after;
                Ok(Piece::Argument(index - 1, clause))
            }
            Err(reason) => Err(format!("could not parse formatting clause: {reason}")),
        })
    })
}

/// The clause at the start of `text`, and what follows it.
fn parse_clause(text: &str) -> Result<(Clause, &str), String> {
    let (precision, text) = match text.strip_prefix('.') {
        None => (DEFAULT_PRECISION, text),
        Some(after) => {
            let end = after.find(|c: char| !c.is_ascii_digit());
            let (number, after) = end
                .map(|end| after.split_at(end))
                .ok_or("error while parsing precision: could not find end of precision specifier")?;
            let precision: usize = number.parse().map_err(|_| {
                let number = go::quote(number);
                format!("error while parsing precision: error while converting precision to integer: strconv.Atoi: parsing {number}: invalid syntax")
            })?;
            if precision > MAX_PRECISION {
                return Err(format!(
                    "error while parsing precision: precision {precision} exceeds maximum allowed precision {MAX_PRECISION}"
                ));
            }
            (precision, after)
        }
    };
    let mut characters = text.chars();
    let clause = match characters.next().unwrap_or_default() {
        's' => Clause::Text,
        'd' => Clause::Decimal,
        'f' => Clause::Fixed(precision),
        'e' => Clause::Scientific(precision),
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
    pub(crate) fn type_error(self, ty: &Type) -> Option<String> {
        use Type::{Bool, Bytes, Double, Dyn, Int, String, Uint};
        let (accepts, message) = match self {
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
        (!accepts).then(|| format!("error during formatting: {message}, was given {}", ty.name()))
    }

    fn format(self, value: &Value) -> Result<String, String> {
        let error = || {
            let ty = value.type_of();
            // The type can be acceptable and the value not, such as a string that is no number.
            self.type_error(&ty).unwrap_or_else(|| format!("error during formatting: cannot format this {}", ty.name()))
        };
        Ok(match (self, value) {
            (Self::Text, value) => format_value(value).ok_or_else(error)?,
            (Self::Decimal, Value::Int(value)) => value.to_string(),
            (Self::Decimal, Value::Uint(value)) => value.to_string(),
            (Self::Fixed(precision), value) => {
                localize(as_number(value).ok_or_else(error)?, |value| fixed(value, precision))
            }
            (Self::Scientific(precision), value) => {
                localize(as_number(value).ok_or_else(error)?, |value| scientific(value, precision))
            }
            (Self::Binary, Value::Bool(value)) => u8::from(*value).to_string(),
            (Self::Hexadecimal { upper }, Value::String(text)) => hexadecimal(text.as_bytes(), upper),
            (Self::Hexadecimal { upper }, Value::Bytes(bytes)) => hexadecimal(bytes, upper),
            (_, Value::Int(value)) => {
                let sign = if *value < 0 { "-" } else { "" };
                format!("{sign}{}", self.in_radix(value.unsigned_abs()).ok_or_else(error)?)
            }
            (_, Value::Uint(value)) => self.in_radix(*value).ok_or_else(error)?,
            _ => return Err(error()),
        })
    }

    /// Formats a number in the clause's radix.
    fn in_radix(self, value: u64) -> Option<String> {
        match self {
            Self::Binary => Some(format!("{value:b}")),
            Self::Octal => Some(format!("{value:o}")),
            Self::Hexadecimal { upper: false } => Some(format!("{value:x}")),
            Self::Hexadecimal { upper: true } => Some(format!("{value:X}")),
            _ => None,
        }
    }
}

fn format_string(format: &str, args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let mut out = String::new();
    for piece in pieces(format, args.len()) {
        match piece.map_err(Error::evaluate)? {
            Piece::Text(text) => out.push_str(text),
            Piece::Argument(index, clause) => {
                let value = args.get(index).unwrap_or(&Value::Null);
                // Escaping can make a string up to six times longer.
                meter.charge_size(value.weight().saturating_mul(6).saturating_add(out.len() as u64))?;
                out.push_str(&clause.format(value).map_err(Error::evaluate)?);
            }
        }
    }
    Ok(Value::string(out))
}

/// Formats a value for `%s`.
fn format_value(value: &Value) -> Option<String> {
    match value {
        Value::List(list) => {
            let items = list.iter().map(format_nested).collect::<Option<Vec<_>>>()?;
            Some(format!("[{}]", items.join(", ")))
        }
        Value::Map(map) if map.object_type().is_none() => format_map(map),
        Value::Map(_) | Value::Opaque(_) | Value::Fields(_) | Value::Optional(_) => None,
        other => Some(other.to_string()),
    }
}

fn format_map(map: &Map) -> Option<String> {
    let entry = |(key, value): (&Key, &Value)| Some((format_nested(&key.value())?, format_nested(value)?));
    let mut entries = map.iter().map(entry).collect::<Option<Vec<_>>>()?;
    entries.sort();
    let entries: Vec<String> = entries.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
    Some(format!("{{{}}}", entries.join(", ")))
}

/// Formats a value inside a list or map, as a CEL literal.
fn format_nested(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(go::quote(text)),
        Value::Bytes(bytes) => Some(format!("b{}", go::quote(&String::from_utf8_lossy(bytes)))),
        Value::Double(value) if value.is_finite() => Some(format!("{value:.DEFAULT_PRECISION$}")),
        Value::Double(value) => Some(go::quote(&go::float(*value))),
        Value::Duration(nanoseconds) => Some(format!("duration(\"{}\")", format_seconds(*nanoseconds))),
        Value::Timestamp(at) => Some(format!("timestamp(\"{at}\")")),
        other => format_value(other),
    }
}

/// A value as a number, including strings that denote NaN or infinity.
fn as_number(value: &Value) -> Option<f64> {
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

/// Formats a number for the `en_US` locale.
fn localize(value: f64, format_finite: impl Fn(f64) -> String) -> String {
    match value {
        value if value.is_nan() => "NaN".to_owned(),
        f64::INFINITY => "∞".to_owned(),
        f64::NEG_INFINITY => "-∞".to_owned(),
        value => format_finite(value),
    }
}

/// Fixed-point notation, with commas between thousands.
fn fixed(value: f64, precision: usize) -> String {
    let ungrouped = format!("{value:.precision$}");
    let integer_len = ungrouped.find('.').unwrap_or(ungrouped.len());
    let sign = usize::from(ungrouped.starts_with('-'));
    let mut out = String::with_capacity(ungrouped.len() + integer_len / 3);
    for (i, character) in ungrouped.char_indices() {
        if i > sign && i < integer_len && (integer_len - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(character);
    }
    out
}

/// `2.718280 × 10⁰⁰`
fn scientific(value: f64, precision: usize) -> String {
    let text = format!("{value:.precision$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text.as_str(), "0"));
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
