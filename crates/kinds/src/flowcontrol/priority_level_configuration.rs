//! PriorityLevelConfiguration (v1 of flowcontrol.apiserver.k8s.io).

use crate::check::JsonField;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;

use crate::definition::Definition;
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("flowcontrol.apiserver.k8s.io", "v1", "PriorityLevelConfiguration", "prioritylevelconfigurations")
        .cluster_scoped()
        .tracks_generation()
        .status(super::status::strategy())
        .table(TABLE)
        .validator(validate)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Type", "string", field("flowcontrol.v1.PriorityLevelConfigurationSpec", "type"), |o, _| {
        cells::text(o, "spec.type")
    }),
    column(
        "NominalConcurrencyShares",
        "string",
        field("flowcontrol.v1.LimitedPriorityLevelConfiguration", "nominalConcurrencyShares"),
        |o, _| shares_cell(o),
    ),
    column("Queues", "string", field("flowcontrol.v1.QueuingConfiguration", "queues"), |o, _| {
        queuing_cell(o, "queues")
    }),
    column("HandSize", "string", field("flowcontrol.v1.QueuingConfiguration", "handSize"), |o, _| {
        queuing_cell(o, "handSize")
    }),
    column("QueueLengthLimit", "string", field("flowcontrol.v1.QueuingConfiguration", "queueLengthLimit"), |o, _| {
        queuing_cell(o, "queueLengthLimit")
    }),
    AGE,
];

fn shares_cell(level: &Value) -> Value {
    match json::at(level, "spec.limited.nominalConcurrencyShares") {
        Value::Null => "<none>".into(),
        shares => shares.clone(),
    }
}

fn queuing_cell(level: &Value, key: &str) -> Value {
    match &json::at(level, "spec.limited.limitResponse.queuing")[key] {
        Value::Null => "<none>".into(),
        number => number.clone(),
    }
}

const MAX_QUEUES: i64 = 10_000_000;
const MAX_HASH_BITS: f64 = 60.0;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let ty = spec.str("type");
    if (meta::name(obj) == "exempt") != (ty == "Exempt") {
        spec.invalid("type", "must be 'Exempt' if and only if `name` is 'exempt'", errors);
    }
    // Upstream validates the union of `limited` and `exempt` declaratively, so the messages have no detail.
    let (limited, exempt) = (spec.get_opt("limited"), spec.get_opt("exempt"));
    if ty != "Limited" && limited.is_some() {
        spec.forbidden("limited", "", errors);
    }
    if ty != "Exempt" && exempt.is_some() {
        spec.forbidden("exempt", "", errors);
    }
    match (ty, limited, exempt) {
        ("Limited", None, _) => errors.push(field::required(&spec.path.child("limited"), "")),
        ("Limited", Some(limited), _) => validate_limited(&limited, errors),
        ("Exempt", _, Some(exempt)) => {
            validate_shares(&exempt, errors);
        }
        _ => {}
    }
    spec.required_one_of("type", &["Exempt", "Limited"], errors);
}

fn validate_shares(level: &JsonField<'_>, errors: &mut ErrorList) {
    if level.int("nominalConcurrencyShares") < 0 {
        level.invalid("nominalConcurrencyShares", "must be a non-negative integer", errors);
    }
    if level.opt_int("lendablePercent").is_some_and(|n| !(0..=100).contains(&n)) {
        level.invalid("lendablePercent", "must be between 0 and 100, inclusive", errors);
    }
}

fn validate_limited(limited: &JsonField<'_>, errors: &mut ErrorList) {
    validate_shares(limited, errors);
    if limited.int("borrowingLimitPercent") < 0 {
        limited.invalid("borrowingLimitPercent", "if specified, must be a non-negative integer", errors);
    }
    let response = limited.get("limitResponse");
    let ty = response.str("type");
    response.required_one_of("type", &["Queue", "Reject"], errors);
    match (ty, response.get_opt("queuing")) {
        ("Queue", None) => errors.push(field::required(&response.path.child("queuing"), "")),
        ("Queue", Some(queuing)) => validate_queuing(&queuing, errors),
        (_, Some(_)) => response.forbidden("queuing", "", errors),
        _ => {}
    }
}

fn validate_queuing(queuing: &JsonField<'_>, errors: &mut ErrorList) {
    let (queues, hand_size) = (queuing.int("queues"), queuing.int("handSize"));
    if queuing.int("queueLengthLimit") <= 0 {
        queuing.invalid("queueLengthLimit", "must be positive", errors);
    }
    if queues <= 0 {
        queuing.invalid("queues", "must be positive", errors);
    } else if queues > MAX_QUEUES {
        queuing.invalid("queues", format!("must not be greater than {MAX_QUEUES}"), errors);
    }
    // Upstream's `RequiredEntropyBits`: an upper bound of the hash bits that dealing a hand of queues takes.
    let bits = (queues as f64).log2() * hand_size as f64;
    if hand_size <= 0 {
        queuing.invalid("handSize", "must be positive", errors);
    } else if hand_size > queues {
        queuing.invalid("handSize", format!("should not be greater than queues ({queues})"), errors);
    } else if bits.ceil() > MAX_HASH_BITS {
        let limit = "should not be greater than 60";
        let detail = format!("required entropy bits of deckSize {queues} and handSize {hand_size} {limit}");
        queuing.invalid("handSize", detail, errors);
    }
}
