//! Validates a schema's CEL rules: their types, and their total estimated cost.

use serde_json::Value;
use trireme_cel::Range;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::path::Path;

use super::cel::{CompiledRule, DeclType};
use super::props::{Props, Rule};
use crate::check::go_json_object;

/// The cost limit for one expression over all the values that it applies to, and the limit for all expressions.
const MAX_RULE_COST: u64 = 10_000_000;
const MAX_TOTAL_COST: u64 = 100_000_000;

/// Validates the rules of a structural schema. Rules are skipped for subschemas that already have entries in `errors`.
pub(super) fn validate(props: &Props, at: &Path, errors: &mut ErrorList) {
    if props.subschemas().iter().all(|props| props.rules.is_empty()) {
        return;
    }
    let mut validator = RuleValidator {
        invalid_fields: errors.iter().map(|error| error.field.clone()).collect(),
        ..RuleValidator::default()
    };
    let decl = DeclType::new(props, true, "selfType");
    validator.validate_node(props, decl.as_ref(), at, &Inherited { cardinality: Some(1), uncorrelatable: None });
    errors.extend(validator.errors);
    if validator.total_cost > MAX_TOTAL_COST {
        let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        errors.extend(validator.most_expensive.iter().map(|(at, _)| field::forbidden(at, detail)));
        let subject = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.push(field::forbidden(at, over_budget_message(subject, validator.total_cost, MAX_TOTAL_COST)));
    }
}

/// State inherited from a node's ancestors.
#[derive(Debug, Clone)]
struct Inherited {
    /// How many such values an object can hold, if the enclosing maps and lists are bounded.
    cardinality: Option<u64>,
    /// The first ancestor whose old and new values cannot be correlated.
    uncorrelatable: Option<Path>,
}

#[derive(Default)]
struct RuleValidator {
    errors: ErrorList,
    /// The fields that have other errors.
    invalid_fields: Vec<String>,
    total_cost: u64,
    /// The most expensive rules, in descending order of cost.
    most_expensive: Vec<(Path, u64)>,
}

impl RuleValidator {
    /// Rules of children are checked before those of their parent.
    fn validate_node(&mut self, props: &Props, decl: Option<&DeclType>, at: &Path, inherited: &Inherited) {
        let cardinality = |max: Option<i64>| {
            inherited.cardinality.zip(max).map(|(cardinality, max)| cardinality.saturating_mul(non_negative(max)))
        };
        if let Some(values) = props.additional() {
            let inherited = Inherited { cardinality: cardinality(props.max_properties), ..inherited.clone() };
            self.validate_node(values, decl.and_then(DeclType::element), &at.child("additionalProperties"), &inherited);
        }
        for (name, property) in &props.properties {
            let at = at.child("properties").key(name);
            match decl.and_then(|decl| decl.field(name)) {
                Some(decl) => self.validate_node(property, Some(decl), &at, inherited),
                // Expressions cannot name this field, but it may still have its own rules.
                None => self.validate_node(
                    property,
                    DeclType::new(property, property.embedded, "selfType").as_ref(),
                    &at,
                    inherited,
                ),
            }
        }
        if let Some(item) = props.item() {
            let is_map = props.list_type.as_deref() == Some("map");
            let uncorrelatable = inherited.uncorrelatable.clone().or_else(|| (!is_map).then(|| at.clone()));
            let inherited = Inherited { cardinality: cardinality(props.max_items), uncorrelatable };
            self.validate_node(item, decl.and_then(DeclType::element), &at.child("items"), &inherited);
        }
        let prefix = at.to_string();
        let is_descendant = |field: &String| {
            field.strip_prefix(&prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        if props.rules.is_empty() || self.invalid_fields.iter().any(is_descendant) {
            return;
        }
        let at = at.child("x-kubernetes-validations");
        let Some(decl) = decl else {
            let detail = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to \
                       convert structural schema to CEL declarations";
            return self.errors.push(field::internal(&at, detail));
        };
        for (index, rule) in props.rules.iter().enumerate() {
            self.rule(rule, decl, &at.index(index), inherited);
        }
    }

    fn rule(&mut self, rule: &Rule, decl: &DeclType, at: &Path, inherited: &Inherited) {
        let Some(compiled) = CompiledRule::new(decl, rule) else { return };
        let invalid = |key: &str, detail: &String| {
            field::invalid(&at.child(key), "", detail).with_formatted_value(go_format(rule))
        };
        match &compiled.rule {
            Ok(expression) => {
                let cardinality = inherited.cardinality.unwrap_or_else(|| decl.max_cardinality());
                self.cost("rule", expression.cost(decl), cardinality, at);
            }
            Err(detail) => self.errors.push(invalid("rule", detail)),
        }
        match &compiled.message {
            Some(Ok(expression)) => self.cost("messageExpression", expression.cost(decl), 1, at),
            Some(Err(detail)) => self.errors.push(invalid("messageExpression", detail)),
            None => {}
        }
        if let Some(uncorrelatable) = inherited.uncorrelatable.as_ref().filter(|_| compiled.uses_old_self()) {
            let detail =
                format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {uncorrelatable}");
            self.errors.push(field::invalid(&at.child("rule"), &rule.rule, detail));
        }
        if let Some(optional) = rule.optional_old_self.filter(|_| !compiled.uses_old_self()) {
            let detail = "may not be set if oldSelf is not used in rule";
            self.errors.push(field::invalid(&at.child("optionalOldSelf"), &optional, detail));
        }
    }

    /// Adds an expression's estimated cost.
    fn cost(&mut self, key: &str, cost: Range, cardinality: u64, at: &Path) {
        let (cost, at) = (cost.max.saturating_mul(cardinality), at.child(key));
        if cost > MAX_RULE_COST {
            let subject = format!("estimated {key} cost");
            self.errors.push(field::forbidden(&at, over_budget_message(&subject, cost, MAX_RULE_COST)));
        }
        self.total_cost = self.total_cost.saturating_add(cost);
        if cost >= MAX_TOTAL_COST / 100 {
            self.most_expensive.push((at, cost));
            self.most_expensive.sort_by_key(|(_, cost)| std::cmp::Reverse(*cost));
            self.most_expensive.truncate(4);
        }
    }
}

fn non_negative(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

fn over_budget_message(subject: &str, cost: u64, limit: u64) -> String {
    #[allow(clippy::cast_precision_loss, reason = "the factor is rounded for display")]
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    format!(
        "{subject} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength \
         where arrays, maps, and strings are declared)"
    )
}

/// A rule as Go prints it.
fn go_format(rule: &Rule) -> String {
    let json = |value: Value| go::json(&value);
    go_json_object([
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
    fn cost_estimates_match_upstream() {
        let list = |item: Value| json!({"type": "array", "items": item});
        let map = |value: Value| json!({"type": "object", "additionalProperties": value});
        let (number, text) = (json!({"type": "number"}), json!({"type": "string"}));
        let formatted = |format: &str| json!({"type": "string", "format": format});
        let any = json!({"x-kubernetes-int-or-string": true});
        for (schema, rule, unbounded_cost, max, bounded_cost) in [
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
                let decl = DeclType::new(&props, false, "selfType").unwrap();
                let compiled = CompiledRule::new(&decl, &Rule { rule: rule.to_owned(), ..Rule::default() }).unwrap();
                compiled.rule.unwrap().cost(&decl).max
            };
            let mut with_max = schema.clone();
            for key in ["maxItems", "maxProperties", "maxLength"] {
                with_max[key] = max.into();
            }
            assert_eq!((cost(schema.clone()), cost(with_max)), (unbounded_cost, bounded_cost), "{rule} of {schema}");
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
        let object = |schema: Value| json!({"type": "object", "properties": {"a": schema}});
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
        let errors = errors_of(object(
            json!({"type": "string", "maxLength": 9, "x-kubernetes-validations": rule("self.size()")}),
        ));
        assert!(
            errors[0].starts_with(&format!("{at}: Invalid value: {{\"Rule\":\"self.size()\",\"Message\":\"\",")),
            "{errors:?}"
        );
        assert!(errors[0].ends_with("}: cel expression must evaluate to a bool"), "{errors:?}");
        let bad_regex = rule("self.find(')') == ''");
        let errors =
            errors_of(object(json!({"type": "string", "maxLength": 9, "x-kubernetes-validations": bad_regex})));
        assert!(errors[0].contains("}: program instantiation failed: error parsing regexp: "), "{errors:?}");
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
