//! Type conversions: `int("3")`.

use jiff::Timestamp;
use trireme_machinery::go;

use crate::error::Error;
use crate::function::{Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Value, format_seconds};

pub(super) fn functions() -> Vec<Function> {
    let a = || Type::param("A");
    let conversion = |name, result: &Type, from: &[Type], body| {
        from.iter()
            .fold(Function::new(name), |function, ty| function.global(std::slice::from_ref(ty), result.clone(), body))
    };
    use Type::{Bool, Bytes, Double, Duration, Int, String, Timestamp, Uint};
    vec![
        Function::new("type").global(&[a()], Type::type_of(a()), |args, _| match args {
            [value] => Ok(Value::Type(value.type_of())),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("dyn").global(&[a()], Type::Dyn, identity),
        conversion("bool", &Bool, &[Bool, String], |args, _| match args {
            [Value::String(text)] => match &**text {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
                "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
                _ => Err(Error::conversion("string", "bool")),
            },
            _ => first_arg(args),
        }),
        Function::new("bytes")
            .global(&[Bytes], Bytes, identity)
            .global(&[String], Bytes, |args, _| match args {
                [Value::String(text)] => Ok(Value::Bytes(text.as_bytes().into())),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(|sizes| cost::traverse(sizes.first().copied().unwrap_or(1)))
            .with_result_size(|sizes| sizes.first().copied().unwrap_or(1).saturating_mul(4)),
        conversion("double", &Double, &[Double, Int, Uint, String], to_double),
        conversion("int", &Int, &[Int, Double, Duration, String, Timestamp, Uint], to_int),
        conversion("uint", &Uint, &[Uint, Double, Int, String], to_uint),
        conversion("duration", &Duration, &[Duration, String], |args, _| match args {
            [Value::String(text)] => super::parse_duration(text).map(Value::Duration),
            _ => first_arg(args),
        }),
        conversion("timestamp", &Timestamp, &[Timestamp, Int, String], |args, _| match args {
            [Value::String(text)] => super::parse_timestamp(text).map(Value::Timestamp),
            [Value::Int(seconds)] => from_seconds(*seconds),
            _ => first_arg(args),
        }),
        conversion("string", &String, &[String, Bool, Double, Duration, Int, Timestamp, Uint], to_string)
            .global(&[Bytes], String, to_string)
            .with_cost(|sizes| cost::traverse(sizes.first().copied().unwrap_or(1)))
            .with_result_size(|sizes| sizes.first().copied().unwrap_or(1)),
    ]
}

fn identity(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    first_arg(args)
}

/// Returns the argument unchanged.
fn first_arg(args: &[Value]) -> Result<Value, Error> {
    args.first().cloned().ok_or_else(Error::no_such_overload)
}

fn from_seconds(seconds: i64) -> Result<Value, Error> {
    Timestamp::from_second(seconds)
        .ok()
        .filter(|at| super::is_timestamp_in_range(*at))
        .map(Value::Timestamp)
        .ok_or_else(|| Error::evaluate("timestamp overflow"))
}

fn to_double(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::Int(value)] => Ok(Value::Double(*value as f64)),
        [Value::Uint(value)] => Ok(Value::Double(*value as f64)),
        [Value::String(text)] => text.parse().map(Value::Double).map_err(|_| Error::conversion("string", "double")),
        _ => first_arg(args),
    }
}

fn to_int(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let overflow = || Error::evaluate("integer overflow");
    match args {
        // The bounds are excluded, since as doubles they are no longer exact 64-bit integers.
        [Value::Double(value)] if *value > -(2f64.powi(63)) && *value < 2f64.powi(63) => Ok(Value::Int(*value as i64)),
        [Value::Double(_)] => Err(overflow()),
        [Value::Uint(value)] => i64::try_from(*value).map(Value::Int).map_err(|_| overflow()),
        [Value::String(text)] => text.parse().map(Value::Int).map_err(|_| Error::conversion("string", "int")),
        [Value::Timestamp(at)] => Ok(Value::Int(at.as_second())),
        [Value::Duration(nanoseconds)] => Ok(Value::Int(*nanoseconds)),
        _ => first_arg(args),
    }
}

fn to_uint(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    let overflow = || Error::evaluate("unsigned integer overflow");
    match args {
        [Value::Double(value)] if *value >= 0.0 && *value < 2f64.powi(64) => Ok(Value::Uint(*value as u64)),
        [Value::Double(_)] => Err(overflow()),
        [Value::Int(value)] => u64::try_from(*value).map(Value::Uint).map_err(|_| overflow()),
        [Value::String(text)] => text.parse().map(Value::Uint).map_err(|_| Error::conversion("string", "uint")),
        _ => first_arg(args),
    }
}

fn to_string(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    Ok(Value::string(match args {
        [Value::Bool(value)] => value.to_string(),
        [Value::Int(value)] => value.to_string(),
        [Value::Uint(value)] => value.to_string(),
        [Value::Double(value)] => go::float(*value),
        [Value::Duration(nanoseconds)] => format_seconds(*nanoseconds),
        [Value::Timestamp(at)] => at.to_string(),
        [Value::Bytes(bytes)] => String::from_utf8(bytes.to_vec())
            .map_err(|_| Error::evaluate("invalid UTF-8 in bytes, cannot convert to string"))?,
        _ => return first_arg(args),
    }))
}
