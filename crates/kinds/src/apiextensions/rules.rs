//! Validates a schema's CEL rules: their types, and their total estimated cost.

use serde_json::Value;
use trireme_cel::Range;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::path::Path;

use super::cel::{Compiled, Declared};
use super::props::{Props, Rule};
use crate::check::in_order;

/// The cost limit for one expression over all the values that it applies to, and the limit for all expressions.
const MAX_RULE: u64 = 10_000_000;
const MAX_TOTAL: u64 = 100_000_000;

/// Validates the rules of a structural schema. Rules are skipped for subschemas that already have entries in `errors`.
pub(super) fn validate(props: &Props, at: &Path, errors: &mut ErrorList) {
    if props.all().iter().all(|props| props.rules.is_empty()) {
        return;
    }
    let mut rules = Rules { wrong: errors.iter().map(|error| error.field.clone()).collect(), ..Rules::default() };
    let declared = Declared::new(props, true, "selfType");
    rules.node(props, declared.as_ref(), at, &Inherited { times: Some(1), unmatched: None });
    errors.extend(rules.errors);
    if rules.total > MAX_TOTAL {
        let why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        errors.extend(rules.most_expensive.iter().map(|(at, _)| field::forbidden(at, why)));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.push(field::forbidden(at, too_dear(what, rules.total, MAX_TOTAL)));
    }
}

/// State inherited from a node's ancestors.
#[derive(Debug, Clone)]
struct Inherited {
    /// How many such values an object can hold, if the enclosing maps and lists are bounded.
    times: Option<u64>,
    /// The first ancestor whose old and new values cannot be correlated.
    unmatched: Option<Path>,
}

#[derive(Default)]
struct Rules {
    errors: ErrorList,
    /// The fields that have other errors.
    wrong: Vec<String>,
    total: u64,
    /// The most expensive rules, in descending order of cost.
    most_expensive: Vec<(Path, u64)>,
}

impl Rules {
    /// Rules of children are checked before those of their parent.
    fn node(&mut self, props: &Props, declared: Option<&Declared>, at: &Path, around: &Inherited) {
        let times = |each: Option<i64>| around.times.zip(each).map(|(times, each)| times.saturating_mul(bounded(each)));
        if let Some(values) = props.additional() {
            let around = Inherited { times: times(props.max_properties), ..around.clone() };
            self.node(values, declared.and_then(Declared::each), &at.child("additionalProperties"), &around);
        }
        for (name, property) in &props.properties {
            let at = at.child("properties").key(name);
            match declared.and_then(|declared| declared.field(name)) {
                Some(declared) => self.node(property, Some(declared), &at, around),
                // Expressions cannot name this field, but it may still have its own rules.
                None => {
                    self.node(property, Declared::new(property, property.embedded, "selfType").as_ref(), &at, around)
                }
            }
        }
        if let Some(item) = props.item() {
            let is_map = props.list_type.as_deref() == Some("map");
            let unmatched = around.unmatched.clone().or_else(|| (!is_map).then(|| at.clone()));
            let around = Inherited { times: times(props.max_items), unmatched };
            self.node(item, declared.and_then(Declared::each), &at.child("items"), &around);
        }
        let inside = at.to_string();
        let is_wrong = |field: &String| {
            field.strip_prefix(&inside).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        if props.rules.is_empty() || self.wrong.iter().any(is_wrong) {
            return;
        }
        let at = at.child("x-kubernetes-validations");
        let Some(declared) = declared else {
            let why = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to \
                       convert structural schema to CEL declarations";
            return self.errors.push(field::internal(&at, why));
        };
        for (index, rule) in props.rules.iter().enumerate() {
            self.rule(rule, declared, &at.index(index), around);
        }
    }

    fn rule(&mut self, rule: &Rule, declared: &Declared, at: &Path, around: &Inherited) {
        let Some(compiled) = Compiled::new(declared, rule) else { return };
        let invalid = |key: &str, why: &String| field::invalid(&at.child(key), "", why).showing(shown(rule));
        match &compiled.rule {
            Ok(expression) => {
                let times = around.times.unwrap_or_else(|| declared.most_often());
                self.cost("rule", expression.cost(declared), times, at);
            }
            Err(why) => self.errors.push(invalid("rule", why)),
        }
        match &compiled.message {
            Some(Ok(expression)) => self.cost("messageExpression", expression.cost(declared), 1, at),
            Some(Err(why)) => self.errors.push(invalid("messageExpression", why)),
            None => {}
        }
        if let Some(unmatched) = around.unmatched.as_ref().filter(|_| compiled.uses_old()) {
            let why = format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {unmatched}");
            self.errors.push(field::invalid(&at.child("rule"), &rule.rule, why));
        }
        if let Some(optional) = rule.optional_old_self.filter(|_| !compiled.uses_old()) {
            let why = "may not be set if oldSelf is not used in rule";
            self.errors.push(field::invalid(&at.child("optionalOldSelf"), &optional, why));
        }
    }

    /// Adds an expression's estimated cost.
    fn cost(&mut self, key: &str, cost: Range, times: u64, at: &Path) {
        let (cost, at) = (cost.max.saturating_mul(times), at.child(key));
        if cost > MAX_RULE {
            let what = format!("estimated {key} cost");
            self.errors.push(field::forbidden(&at, too_dear(&what, cost, MAX_RULE)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= MAX_TOTAL / 100 {
            self.most_expensive.push((at, cost));
            self.most_expensive.sort_by_key(|(_, cost)| std::cmp::Reverse(*cost));
            self.most_expensive.truncate(4);
        }
    }
}

fn bounded(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

fn too_dear(what: &str, cost: u64, limit: u64) -> String {
    #[allow(clippy::cast_precision_loss, reason = "a factor that people read, rounded")]
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength \
         where arrays, maps, and strings are declared)"
    )
}

/// A rule as Go prints it.
fn shown(rule: &Rule) -> String {
    let json = |value: Value| go::json(&value);
    in_order([
        ("Rule", json(rule.rule.as_str().into())),
        ("Message", json(rule.message.as_str().into())),
        ("MessageExpression", json(rule.message_expression.as_str().into())),
        ("Reason", json(rule.reason.clone().into())),
        ("FieldPath", json(rule.field_path.as_str().into())),
        ("OptionalOldSelf", json(rule.optional_old_self.into())),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `TestCostEstimation` of `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`: each schema without and with
    /// a bound.
    #[test]
    fn what_rules_are_estimated_to_cost() {
        let list = |item: Value| json!({"type": "array", "items": item});
        let map = |of: Value| json!({"type": "object", "additionalProperties": of});
        let (number, text) = (json!({"type": "number"}), json!({"type": "string"}));
        let formatted = |format: &str| json!({"type": "string", "format": format});
        let any = json!({"x-kubernetes-int-or-string": true});
        for (schema, rule, free, max, bounded) in [
            (list(number.clone()), "self.all(x, true)", 4_718_591, 10, 32),
            (list(text.clone()), "self.all(x, true)", 3_145_727, 20, 62),
            (list(json!({"type": "boolean"})), "self.all(x, true)", 1_887_437, 5, 17),
            (list(list(number.clone())), "self.all(x, true)", 3_145_727, 100, 302),
            (list(any.clone()), "self.all(x, true)", 4_718_591, 10, 32),
            (list(any), "self[0] == 5", 3, 10, 3),
            (list(formatted("duration")), "self.all(x, true)", 2_359_295, 5, 17),
            (list(formatted("date")), "self.all(x, true)", 725_936, 15, 47),
            (list(formatted("date-time")), "self[2].getMinutes() == 45", 4, 99, 4),
            (list(number.clone()), "self.all(x, x == 0.0)", 6_291_454, 3 * 1024 * 2048, 25_165_826),
            (list(number.clone()), "self[1] == 0.0", 2, 5000, 2),
            (list(text.clone()), "self[1] == self[1]", 314_577, 8, 314_577),
            (map(number), "self.all(x, true)", 1_348_169, 10, 32),
            (map(text.clone()), "self.all(x, true)", 1_179_647, 3, 11),
            (map(formatted("date-time")), "self.all(x, true)", 349_526, 25, 77),
            (text.clone(), "self.contains('test')", 314_574, 10, 5),
            (text.clone(), "self.startsWith('test')", 2, 15, 2),
            (text.clone(), "size(self + \"hello\") > size(\"hello\")", 314_578, 4, 7),
            (text.clone(), "self.matches(\"x\")", 314_574, 50, 22),
            (text.clone(), "self.find('[0-9]+') == ''", 629_147, 10, 11),
            (text, "self == \"x\"", 2, 0, 1),
        ] {
            let cost = |schema: Value| {
                let props: Props = serde_json::from_value(schema).unwrap();
                let declared = Declared::new(&props, false, "selfType").unwrap();
                let compiled = Compiled::new(&declared, &Rule { rule: rule.to_owned(), ..Rule::default() }).unwrap();
                compiled.rule.unwrap().cost(&declared).max
            };
            let mut with_max = schema.clone();
            for key in ["maxItems", "maxProperties", "maxLength"] {
                with_max[key] = max.into();
            }
            assert_eq!((cost(schema.clone()), cost(with_max)), (free, bounded), "{rule} of {schema}");
        }
    }

    /// The messages are those of `pkg/apis/apiextensions/validation`.
    #[test]
    fn ill_typed_or_expensive_rules_are_rejected() {
        let errors_of = |schema: Value| {
            let mut errors = ErrorList::new();
            validate(&serde_json::from_value(schema).unwrap(), &Path::new("schema"), &mut errors);
            errors.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let rule = |rule: &str| json!([{"rule": rule}]);
        let object = |of: Value| json!({"type": "object", "properties": {"a": of}});
        let squared = rule("self.all(x, self.all(y, true))");
        assert_eq!(
            errors_of(object(
                json!({"type": "array", "maxItems": 10, "items": {"type": "number"}, "x-kubernetes-validations": squared})
            )),
            Vec::<String>::new()
        );
        let expensive = errors_of(object(
            json!({"type": "array", "items": {"type": "number"}, "x-kubernetes-validations": squared}),
        ));
        let hint = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings \
                    are declared)";
        let at = "schema.properties[a].x-kubernetes-validations[0].rule";
        assert_eq!(
            expensive,
            [
                format!("{at}: Forbidden: estimated rule cost exceeds budget by factor of more than 100x {hint}"),
                format!(
                    "{at}: Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
                ),
                format!(
                    "schema: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget \
                 by factor of more than 100x {hint}"
                ),
            ]
        );
        let wrong = errors_of(object(
            json!({"type": "string", "maxLength": 9, "x-kubernetes-validations": rule("self.size()")}),
        ));
        assert!(
            wrong[0].starts_with(&format!("{at}: Invalid value: {{\"Rule\":\"self.size()\",\"Message\":\"\",")),
            "{wrong:?}"
        );
        assert!(wrong[0].ends_with("}: cel expression must evaluate to a bool"), "{wrong:?}");
        let unreadable = rule("self.find(')') == ''");
        let wrong =
            errors_of(object(json!({"type": "string", "maxLength": 9, "x-kubernetes-validations": unreadable})));
        assert!(wrong[0].contains("}: program instantiation failed: error parsing regexp: "), "{wrong:?}");
        let item = json!({"type": "string", "maxLength": 9, "x-kubernetes-validations": rule("self == oldSelf")});
        assert_eq!(
            errors_of(object(json!({"type": "array", "maxItems": 9, "items": item}))),
            [
                "schema.properties[a].items.x-kubernetes-validations[0].rule: Invalid value: \"self == oldSelf\": oldSelf cannot be \
             used on the uncorrelatable portion of the schema within schema.properties[a]"
            ]
        );
    }
}
