//! Named formats: `format.dns1123Label().validate(name)` returns the errors of a name.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::Date;
use trireme_machinery::names::{self, mask_trailing_dash};

use super::urls;
use crate::error::Error;
use crate::function::{Body, Function, price};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Named, Value};

const NAME: &str = "kubernetes.NamedFormat";
/// The form of a UUID.
const UUID: &str = "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}$";
/// The maximum pattern length that estimates assume.
const MAX_PATTERN_LENGTH: u64 = 128;

/// A named string format.
#[derive(Debug)]
struct Format {
    /// The name of its constructor, after `format.`.
    call: &'static str,
    name: &'static str,
    /// Validates a string.
    check: fn(&str) -> Vec<String>,
    /// The length of the regular expression that represents it in cost calculations.
    pattern: u64,
}

static FORMATS: [Format; 13] = [
    Format { call: "format.dns1123Label", name: "dns1123Label", check: names::is_dns1123_label, pattern: 30 },
    Format {
        call: "format.dns1123Subdomain",
        name: "dns1123Subdomain",
        check: names::is_dns1123_subdomain,
        pattern: 60,
    },
    Format { call: "format.dns1035Label", name: "dns1035Label", check: names::is_dns1035_label, pattern: 30 },
    Format { call: "format.qualifiedName", name: "qualifiedName", check: names::is_qualified_name, pattern: 60 },
    Format {
        call: "format.dns1123LabelPrefix",
        name: "dns1123LabelPrefix",
        check: |text| names::is_dns1123_label(&mask_trailing_dash(text)),
        pattern: 30,
    },
    Format {
        call: "format.dns1123SubdomainPrefix",
        name: "dns1123SubdomainPrefix",
        check: |text| names::is_dns1123_subdomain(&mask_trailing_dash(text)),
        pattern: 60,
    },
    Format {
        call: "format.dns1035LabelPrefix",
        name: "dns1035LabelPrefix",
        check: |text| names::is_dns1035_label(&mask_trailing_dash(text)),
        pattern: 30,
    },
    Format { call: "format.labelValue", name: "labelValue", check: names::is_label_value, pattern: 40 },
    Format {
        call: "format.uri",
        name: "uri",
        check: |text| urls::request(text).err().into_iter().collect(),
        pattern: 1103,
    },
    Format {
        call: "format.uuid",
        name: "uuid",
        check: |text| {
            unless(crate::pattern(UUID).is_ok_and(|uuid| uuid.is_match(text)), "does not match the UUID format")
        },
        pattern: 73,
    },
    Format {
        call: "format.byte",
        name: "byte",
        check: |text| unless(!text.is_empty() && STANDARD.decode(text).is_ok(), "invalid base64"),
        pattern: 84,
    },
    Format { call: "format.date", name: "date", check: |text| unless(is_date(text), "invalid date"), pattern: 108 },
    Format {
        call: "format.datetime",
        name: "datetime",
        check: |text| unless(crate::library::timestamp(text).is_ok(), "invalid datetime"),
        pattern: 108,
    },
];

/// Each returns the format at the same index.
const CONSTRUCTORS: [Body; 13] = [
    make::<0>, make::<1>, make::<2>, make::<3>, make::<4>, make::<5>, make::<6>, make::<7>, make::<8>, make::<9>,
    make::<10>, make::<11>, make::<12>,
];

fn make<const PLACE: usize>(_: &[Value], _: &mut Meter) -> Result<Value, Error> {
    Ok(Value::opaque(&FORMATS[PLACE]))
}

fn unless(good: bool, why: &str) -> Vec<String> {
    if good { Vec::new() } else { vec![why.to_owned()] }
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && text.parse::<Date>().is_ok()
}

impl PartialEq for Format {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Named for &'static Format {
    fn type_name(&self) -> &'static str {
        NAME
    }
}

pub(super) fn functions() -> Vec<Function> {
    let format = Type::opaque(NAME);
    let mut functions = vec![
        Function::new("format.named").global(&[Type::String], Type::optional(format.clone()), |args, _| match args {
            [Value::String(name)] => {
                let found = FORMATS.iter().find(|format| *format.name == **name);
                Ok(Value::Optional(found.map(|format| Value::opaque(format).into())))
            }
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("validate")
            .member(&[format.clone(), Type::String], Type::optional(Type::list(Type::String)), validate)
            .priced(|_| 0)
            .estimated(|known| {
                let text = known.get(1).map_or(u64::MAX, |text| text.size.max);
                let least = known.get(1).map_or(0, |text| text.size.min);
                let cost = |size| price::traverse(size).saturating_mul(MAX_PATTERN_LENGTH / 4);
                (crate::estimate::Range { min: cost(least), max: cost(text) }, None)
            }),
    ];
    let constructors = FORMATS.iter().zip(CONSTRUCTORS);
    functions.extend(constructors.map(|(made, maker)| Function::new(made.call).global(&[], format.clone(), maker)));
    functions
}

/// Returns a string's validation errors, if any.
fn validate(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [format, Value::String(text)] = args else { return Err(Error::no_such_overload()) };
    let format: &&'static Format = format.as_opaque()?;
    meter.charge(price::matching(text.chars().count() as u64, format.pattern))?;
    let wrong: Vec<Value> = (format.check)(text).into_iter().map(Value::string).collect();
    Ok(Value::Optional((!wrong.is_empty()).then(|| Value::list(wrong).into())))
}
