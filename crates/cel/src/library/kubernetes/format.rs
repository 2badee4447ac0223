//! Named formats: `format.dns1123Label().validate(name)` returns the errors of a name.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::Date;
use trireme_machinery::names::{self, mask_trailing_dash};

use super::urls;
use crate::error::Error;
use crate::function::{Body, Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Named, Value};

const NAME: &str = "kubernetes.NamedFormat";
/// The pattern of a UUID.
const UUID_PATTERN: &str = "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}$";
/// The maximum pattern length that estimates assume.
const MAX_PATTERN_LENGTH: u64 = 128;

/// A named string format.
#[derive(Debug)]
struct Format {
    /// The name of its constructor: `format.` followed by `name`.
    constructor_name: &'static str,
    name: &'static str,
    /// Validates a string.
    check: fn(&str) -> Vec<String>,
    /// The length of the regular expression that represents it in cost calculations.
    pattern_len: u64,
}

static FORMATS: [Format; 13] = [
    Format {
        constructor_name: "format.dns1123Label",
        name: "dns1123Label",
        check: names::is_dns1123_label,
        pattern_len: 30,
    },
    Format {
        constructor_name: "format.dns1123Subdomain",
        name: "dns1123Subdomain",
        check: names::is_dns1123_subdomain,
        pattern_len: 60,
    },
    Format {
        constructor_name: "format.dns1035Label",
        name: "dns1035Label",
        check: names::is_dns1035_label,
        pattern_len: 30,
    },
    Format {
        constructor_name: "format.qualifiedName",
        name: "qualifiedName",
        check: names::is_qualified_name,
        pattern_len: 60,
    },
    Format {
        constructor_name: "format.dns1123LabelPrefix",
        name: "dns1123LabelPrefix",
        check: |text| names::is_dns1123_label(&mask_trailing_dash(text)),
        pattern_len: 30,
    },
    Format {
        constructor_name: "format.dns1123SubdomainPrefix",
        name: "dns1123SubdomainPrefix",
        check: |text| names::is_dns1123_subdomain(&mask_trailing_dash(text)),
        pattern_len: 60,
    },
    Format {
        constructor_name: "format.dns1035LabelPrefix",
        name: "dns1035LabelPrefix",
        check: |text| names::is_dns1035_label(&mask_trailing_dash(text)),
        pattern_len: 30,
    },
    Format { constructor_name: "format.labelValue", name: "labelValue", check: names::is_label_value, pattern_len: 40 },
    Format {
        constructor_name: "format.uri",
        name: "uri",
        check: |text| urls::parse_request_uri(text).err().into_iter().collect(),
        pattern_len: 1103,
    },
    Format {
        constructor_name: "format.uuid",
        name: "uuid",
        check: |text| {
            errors_unless(
                crate::pattern(UUID_PATTERN).is_ok_and(|uuid| uuid.is_match(text)),
                "does not match the UUID format",
            )
        },
        pattern_len: 73,
    },
    Format {
        constructor_name: "format.byte",
        name: "byte",
        check: |text| errors_unless(!text.is_empty() && STANDARD.decode(text).is_ok(), "invalid base64"),
        pattern_len: 84,
    },
    Format {
        constructor_name: "format.date",
        name: "date",
        check: |text| errors_unless(is_date(text), "invalid date"),
        pattern_len: 108,
    },
    Format {
        constructor_name: "format.datetime",
        name: "datetime",
        check: |text| errors_unless(crate::library::parse_timestamp(text).is_ok(), "invalid datetime"),
        pattern_len: 108,
    },
];

/// Each returns the entry of [`FORMATS`] at the same index.
const CONSTRUCTORS: [Body; 13] = [
    construct::<0>,
    construct::<1>,
    construct::<2>,
    construct::<3>,
    construct::<4>,
    construct::<5>,
    construct::<6>,
    construct::<7>,
    construct::<8>,
    construct::<9>,
    construct::<10>,
    construct::<11>,
    construct::<12>,
];

fn construct<const INDEX: usize>(_: &[Value], _: &mut Meter) -> Result<Value, Error> {
    Ok(Value::opaque(&FORMATS[INDEX]))
}

fn errors_unless(is_valid: bool, message: &str) -> Vec<String> {
    if is_valid { Vec::new() } else { vec![message.to_owned()] }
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
            .with_cost(|_| 0)
            .with_estimate(|args| {
                let max_size = args.get(1).map_or(u64::MAX, |text| text.size.max);
                let min_size = args.get(1).map_or(0, |text| text.size.min);
                let cost = |size| cost::traverse(size).saturating_mul(MAX_PATTERN_LENGTH / 4);
                (crate::estimate::Range { min: cost(min_size), max: cost(max_size) }, None)
            }),
    ];
    let constructors = FORMATS.iter().zip(CONSTRUCTORS);
    functions
        .extend(constructors.map(|(named_format, body)| {
            Function::new(named_format.constructor_name).global(&[], format.clone(), body)
        }));
    functions
}

/// Returns a string's validation errors, if any.
fn validate(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [format, Value::String(text)] = args else { return Err(Error::no_such_overload()) };
    let format: &&'static Format = format.as_opaque()?;
    meter.charge(cost::regex_match(text.chars().count() as u64, format.pattern_len))?;
    let errors: Vec<Value> = (format.check)(text).into_iter().map(Value::string).collect();
    Ok(Value::Optional((!errors.is_empty()).then(|| Value::list(errors).into())))
}
