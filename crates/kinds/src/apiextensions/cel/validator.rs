//! Evaluates `x-kubernetes-validations`
//! ([rules](https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#validation-rules)).
//!
//! All rules of a request share one cost budget. A violation in a value that an update leaves unchanged is only a
//! warning, unless the rule refers to the old value.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_cel::{Error, Interrupt, Meter, Program, Value as Cel, limit};
use trireme_machinery::field::{self, ErrorList, ErrorType};
use trireme_machinery::path::Path;

use super::bind::to_cel_value;
use super::{CompiledRule, DeclType};
use crate::apiextensions::{Props, Rule, ratcheting};

/// The maximum length of a message expression's result, in bytes.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;
/// Reported when other errors prevent the rules from running.
const RULES_SKIPPED: &str = "some validation rules were not checked because the object was invalid; correct the existing errors to \
                         complete validation";

/// The rules of a value and of its children.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    programs: Vec<RuleProgram>,
    /// The rules of a list's elements or a map's values.
    element: Option<Box<Rules>>,
    fields: BTreeMap<String, Rules>,
}

/// A rule's program, or its compile error.
#[derive(Debug)]
struct RuleProgram {
    program: Result<Program, String>,
    message: Option<Program>,
    uses_old_self: bool,
}

/// A value's old counterpart, if the two can be correlated.
#[derive(Debug, Clone, Copy)]
struct Correlated<'a> {
    value: Option<&'a Value>,
    /// Whether the value, or its nearest ancestor that has an old value, is unchanged.
    unchanged: bool,
    /// Whether ratcheting applies.
    ratcheting: bool,
}

impl Rules {
    /// The rules of a schema, or `None` if it has none.
    pub(crate) fn new(props: &Props) -> Option<Self> {
        Self::compile(props, true)
    }

    /// The rules that a schema's default violates, as an unchanged value or as a new one. All defaults share one
    /// `meter`.
    pub(crate) fn check_default(
        props: &Props,
        default: &Value,
        at: &Path,
        meter: &mut Meter,
        interrupt: Option<&Interrupt>,
    ) -> ErrorList {
        let Some(rules) = Self::compile(props, props.embedded) else { return ErrorList::new() };
        let mut checker = Checker::new(std::mem::replace(meter, Meter::new(0)), interrupt, false);
        for value in [Some(default), None] {
            if checker.errors.is_empty() {
                _ = checker.check_value(
                    &rules,
                    props,
                    default,
                    Correlated { value, unchanged: false, ratcheting: false },
                    at,
                );
            }
        }
        *meter = checker.meter;
        checker.errors
    }

    fn compile(props: &Props, is_resource: bool) -> Option<Self> {
        if props.subschemas().iter().all(|props| props.rules.is_empty()) {
            return None;
        }
        Self::from_decl(props, DeclType::new(props, is_resource, "selfType").as_ref())
    }

    fn from_decl(props: &Props, decl: Option<&DeclType>) -> Option<Self> {
        let compile_rule = |rule: &Rule| {
            let compiled = CompiledRule::new(decl?, rule)?;
            let uses_old_self = compiled.uses_old_self();
            let message = compiled.message.and_then(Result::ok).map(|message| message.program());
            Some(RuleProgram { program: compiled.rule.map(|rule| rule.program()), message, uses_old_self })
        };
        let programs: Vec<RuleProgram> = props.rules.iter().filter_map(compile_rule).collect();
        let element = props
            .item()
            .or(props.additional())
            .and_then(|element| Self::from_decl(element, decl.and_then(DeclType::element)));
        let fields = props.properties.iter().filter_map(|(name, props)| {
            let rules = match decl.and_then(|decl| decl.field(name)) {
                Some(decl) => Self::from_decl(props, Some(decl)),
                None => Self::from_decl(props, DeclType::new(props, props.embedded, "selfType").as_ref()),
            };
            Some((name.clone(), rules?))
        });
        let rules = Self { programs, element: element.map(Box::new), fields: fields.collect() };
        let has_any = !rules.programs.is_empty() || rules.element.is_some() || !rules.fields.is_empty();
        has_any.then_some(rules)
    }

    /// The rules that an object violates. `errors` holds its existing errors, some of which cause the rules to be
    /// skipped.
    pub(crate) fn check(
        &self,
        props: &Props,
        object: &Value,
        old: Option<&Value>,
        errors: &ErrorList,
        interrupt: Option<&Interrupt>,
    ) -> ErrorList {
        let is_blocking = |error: &field::Error| {
            use ErrorType::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
            matches!(error.error_type, NotSupported | Required | TooLong | TooMany | TypeInvalid)
        };
        if errors.iter().any(is_blocking) {
            return vec![field::invalid(&Path::nil(), &Value::Null, RULES_SKIPPED)];
        }
        self.run(props, object, old, false, interrupt).errors
    }

    /// The rules violated by values that an update leaves unchanged. Other rules are not run, because [`Self::check`]
    /// has already passed them.
    pub(crate) fn warnings(
        &self,
        props: &Props,
        object: &Value,
        old: &Value,
        interrupt: Option<&Interrupt>,
    ) -> Vec<String> {
        self.run(props, object, Some(old), true, interrupt).warnings
    }

    fn run(
        &self,
        props: &Props,
        object: &Value,
        old: Option<&Value>,
        warnings_only: bool,
        interrupt: Option<&Interrupt>,
    ) -> Checker {
        let mut checker = Checker::new(Meter::new(limit::REQUEST), interrupt, warnings_only);
        let old = Correlated { value: old, unchanged: ratcheting::is_unchanged(props, object, old), ratcheting: true };
        // An error here only means that the budget or time ran out, which has already been reported.
        _ = checker.check_value(self, props, object, old, &Path::nil());
        checker
    }
}

/// Stops all further checks.
struct Aborted;

struct Checker {
    meter: Meter,
    interrupt: Interrupt,
    errors: ErrorList,
    warnings: Vec<String>,
    /// Run only rules whose violation would be a warning.
    warnings_only: bool,
}

impl Checker {
    fn new(meter: Meter, interrupt: Option<&Interrupt>, warnings_only: bool) -> Self {
        let interrupt = interrupt.cloned().unwrap_or_default();
        Self { meter, interrupt, errors: ErrorList::new(), warnings: Vec::new(), warnings_only }
    }

    fn check_value(
        &mut self,
        rules: &Rules,
        props: &Props,
        value: &Value,
        old: Correlated<'_>,
        at: &Path,
    ) -> Result<(), Aborted> {
        if value.is_null() {
            return Ok(());
        }
        self.check_node(rules, props, value, old, at)?;
        match value {
            Value::Array(items) => {
                let Some((rules, item_props)) = rules.element.as_deref().zip(props.item()) else { return Ok(()) };
                for (index, (item, previous)) in ratcheting::correlate(props, items, old.value).enumerate() {
                    let old = old.child(item_props, item, previous);
                    self.check_value(rules, item_props, item, old, &at.index(index))?;
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    let previous = old.value.and_then(|old| old.get(name));
                    if let Some((rules, props)) = rules.fields.get(name).zip(props.properties.get(name)) {
                        self.check_value(rules, props, value, old.child(props, value, previous), &at.child(name))?;
                    } else if let Some((rules, props)) = rules.element.as_deref().zip(props.additional()) {
                        self.check_value(rules, props, value, old.child(props, value, previous), &at.key(name))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Runs the rules of this value, excluding those of its children.
    fn check_node(
        &mut self,
        rules: &Rules,
        props: &Props,
        value: &Value,
        old: Correlated<'_>,
        at: &Path,
    ) -> Result<(), Aborted> {
        if rules.programs.is_empty() || (self.warnings_only && !old.unchanged) {
            return Ok(());
        }
        let new_value = to_cel_value(props, value);
        let needs_old = rules.programs.iter().any(|rule| rule.uses_old_self || rule.message.is_some());
        let old_value = old.value.filter(|old| needs_old && !old.is_null()).map(|old| to_cel_value(props, old));
        for (rule, compiled) in props.rules.iter().filter(|rule| !rule.rule.trim().is_empty()).zip(&rules.programs) {
            let old_self = if rule.optional_old_self == Some(true) {
                Some(Cel::Optional(old_value.clone().map(Into::into)))
            } else {
                old_value.clone()
            };
            if compiled.uses_old_self && (old_self.is_none() || self.warnings_only) {
                continue;
            }
            let invalid = |detail: String| field::invalid(at, &props.ty, detail);
            let program = match &compiled.program {
                Ok(program) => program,
                Err(error) => {
                    self.errors.push(invalid(format!("rule compile error: {error}")));
                    continue;
                }
            };
            let variables = [("self", new_value.clone()), ("oldSelf", old_self.unwrap_or(Cel::Null))];
            match self.run(program, &variables) {
                Ok(Cel::Bool(true)) => continue,
                Ok(_) => {}
                Err(EvalError::Budget) => {
                    let detail =
                        "validation failed due to running out of cost budget, no further validation rules will be run";
                    self.errors.push(invalid(detail.to_owned()));
                    return Err(Aborted);
                }
                Err(EvalError::Cel(error)) => {
                    let (rule_label, is_over_cost, is_interrupted) =
                        (rule_name(rule), matches!(error, Error::Cost), matches!(error, Error::Interrupted));
                    self.errors.push(invalid(if is_over_cost {
                        format!("'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {rule_label}")
                    } else if matches!(error, Error::NoSuchOverload(_)) {
                        let detail = "call arguments did not match a supported operator, function or macro signature for rule";
                        format!("'{error}': {detail}: {rule_label}")
                    } else {
                        format!("{error} evaluating rule: {rule_label}")
                    }));
                    if is_over_cost || is_interrupted {
                        return Err(Aborted);
                    }
                    continue;
                }
            }
            let message = compiled.message.as_ref().and_then(|message| self.eval_message(message, &variables));
            let error = violation_error(rule, props, value, at, message);
            if old.unchanged && !compiled.uses_old_self {
                self.warnings.push(error.to_string());
            } else {
                self.errors.push(error);
            }
        }
        Ok(())
    }

    /// Runs one expression, limited by the per-expression cost limit and the remaining budget.
    fn run(&mut self, program: &Program, variables: &[(&str, Cel); 2]) -> Result<Cel, EvalError> {
        let mut meter = Meter::new(limit::CALL).interrupted_by(&self.interrupt);
        let result = program.evaluate(variables, &mut meter);
        if self.meter.charge(meter.spent()).is_err() {
            return Err(EvalError::Budget);
        }
        result.map_err(EvalError::Cel)
    }

    /// The result of a message expression, if it is a valid message.
    fn eval_message(&mut self, program: &Program, variables: &[(&str, Cel); 2]) -> Option<String> {
        let Ok(Cel::String(text)) = self.run(program, variables) else { return None };
        let text = text.trim();
        let is_valid = !text.is_empty() && text.len() <= MAX_MESSAGE_BYTES && !text.contains('\n');
        is_valid.then(|| text.to_owned())
    }
}

/// Why an evaluation failed.
enum EvalError {
    /// The shared cost budget is exhausted.
    Budget,
    Cel(Error),
}

/// A rule's name in messages.
fn rule_name(rule: &Rule) -> &str {
    if rule.message.is_empty() { rule.rule.trim() } else { rule.message.trim() }
}

/// The error for a violated rule.
fn violation_error(rule: &Rule, props: &Props, value: &Value, at: &Path, message: Option<String>) -> field::Error {
    let detail = message.unwrap_or_else(|| match rule.message.trim() {
        "" => format!("failed rule: {}", rule_name(rule)),
        message => message.to_owned(),
    });
    let at = match props.find(&rule.field_path, true) {
        Ok((_, path)) if !path.is_nil() => at.child(&path.to_string()),
        _ => at.clone(),
    };
    let error = match rule.reason.as_deref() {
        Some("FieldValueForbidden") => return field::forbidden(&at, detail),
        Some("FieldValueRequired") => return field::required(&at, detail),
        // Upstream includes no message here.
        Some("FieldValueDuplicate") => field::duplicate(&at, value),
        _ => field::invalid(&at, value, detail),
    };
    if matches!(props.ty.as_str(), "object" | "array") { error.without_value() } else { error }
}

impl<'a> Correlated<'a> {
    /// Descends to a field or element, given its `new` and `previous` values.
    fn child(self, props: &Props, new: &Value, previous: Option<&'a Value>) -> Self {
        Self {
            value: previous,
            unchanged: self.unchanged || (self.ratcheting && ratcheting::is_unchanged(props, new, previous)),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The errors and warnings for an object whose `spec` has these rules.
    fn check(spec: &Value, new: &Value, old: Option<&Value>) -> (Vec<String>, Vec<String>) {
        let props: Props = serde_json::from_value(json!({"type": "object", "properties": {"spec": spec}})).unwrap();
        let object = |spec: &Value| json!({"metadata": {"name": "x"}, "spec": spec});
        let (new, old) = (object(new), old.map(object));
        let rules = Rules::new(&props).unwrap();
        let errors = rules.check(&props, &new, old.as_ref(), &ErrorList::new(), None);
        let warnings = old.map(|old| rules.warnings(&props, &new, &old, None)).unwrap_or_default();
        (errors.iter().map(ToString::to_string).collect(), warnings)
    }

    /// The `CronTab` of the documentation.
    fn cron_tab(rules: Value) -> Value {
        let number = json!({"type": "integer"});
        let properties = json!({"minReplicas": number, "replicas": number, "maxReplicas": number});
        json!({"type": "object", "properties": properties, "x-kubernetes-validations": rules})
    }

    #[test]
    fn reports_violated_rules() {
        let spec = json!({"minReplicas": 0, "replicas": 20, "maxReplicas": 10});
        let within_max = "self.replicas <= self.maxReplicas";
        for (rule, expected) in [
            (json!({"rule": "self.minReplicas <= self.replicas"}), None),
            (json!({"rule": within_max}), Some("spec: Invalid value: failed rule: self.replicas <= self.maxReplicas")),
            (json!({"rule": within_max, "message": "too many"}), Some("spec: Invalid value: too many")),
            (
                json!({"rule": within_max, "messageExpression": "'at most %d'.format([self.maxReplicas])"}),
                Some("spec: Invalid value: at most 10"),
            ),
            (
                json!({"rule": within_max, "message": "no", "reason": "FieldValueForbidden", "fieldPath": ".replicas"}),
                Some("spec.replicas: Forbidden: no"),
            ),
            (
                json!({"rule": within_max, "message": "no", "reason": "FieldValueDuplicate"}),
                Some("spec: Duplicate value"),
            ),
            (
                json!({"rule": "self.replicas / self.minReplicas > 1"}),
                Some(
                    "spec: Invalid value: \"object\": division by zero evaluating rule: self.replicas / self.minReplicas > 1",
                ),
            ),
        ] {
            let (errors, _) = check(&cron_tab(json!([rule])), &spec, None);
            assert_eq!(errors, expected.into_iter().collect::<Vec<_>>(), "{rule}");
        }
    }

    /// Values that an update leaves unchanged cause no errors, unless a rule refers to the old value.
    #[test]
    fn updates_are_checked_against_the_old_value() {
        let (few, many) = (json!({"replicas": 1, "maxReplicas": 3}), json!({"replicas": 5, "maxReplicas": 3}));
        let rules = cron_tab(json!([{"rule": "self.replicas <= self.maxReplicas"}]));
        let expected = vec!["spec: Invalid value: failed rule: self.replicas <= self.maxReplicas".to_owned()];
        assert_eq!(check(&rules, &many, Some(&few)), (expected.clone(), Vec::new()));
        assert_eq!(check(&rules, &many, Some(&many)), (Vec::new(), expected));
        let must_grow = cron_tab(json!([{"rule": "self.replicas > oldSelf.replicas", "message": "grows"}]));
        assert_eq!(check(&must_grow, &many, None).0, Vec::<String>::new());
        assert_eq!(check(&must_grow, &many, Some(&few)).0, Vec::<String>::new());
        assert_eq!(check(&must_grow, &many, Some(&many)).0, ["spec: Invalid value: grows"]);
        let optional =
            json!([{"rule": "oldSelf.hasValue() || self.replicas < 3", "optionalOldSelf": true, "message": "small"}]);
        assert_eq!(check(&cron_tab(optional.clone()), &many, None).0, ["spec: Invalid value: small"]);
        assert_eq!(check(&cron_tab(optional), &many, Some(&few)).0, Vec::<String>::new());
    }

    /// List elements are correlated by their keys. Values are typed by their schema, whatever their names.
    #[test]
    fn values_are_bound_by_their_schema() {
        let fields = json!({"name": {"type": "string"}, "max-age": {"type": "string", "format": "duration"}});
        let rules = json!([
            {"rule": "self.max__dash__age < duration('1h')", "message": "too old"},
            {"rule": "self.max__dash__age >= oldSelf.max__dash__age", "message": "younger"},
        ]);
        let item =
            json!({"type": "object", "properties": fields, "required": ["name"], "x-kubernetes-validations": rules});
        let map_list = json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "type": "array", "items": item});
        let list = json!({"type": "object", "properties": {"all": map_list}});
        let new = json!({"all": [{"name": "b", "max-age": "2h"}, {"name": "a", "max-age": "5m"}]});
        let old = json!({"all": [{"name": "a", "max-age": "10m"}, {"name": "b", "max-age": "1m"}]});
        assert_eq!(
            check(&list, &new, Some(&old)).0,
            ["spec.all[0]: Invalid value: too old", "spec.all[1]: Invalid value: younger"]
        );
        let set = json!({"type": "object", "x-kubernetes-validations": [{"rule": "self.a == ['y', 'x']", "message": "differ"}],
            "properties": {"a": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}}}});
        assert_eq!(check(&set, &json!({"a": ["x", "y"]}), None).0, Vec::<String>::new());
    }

    /// The request's deadline interrupts rules, with the message of cel-go's `ContextEval`.
    #[test]
    fn an_interrupt_stops_the_rules() {
        let spec = cron_tab(json!([{"rule": "self.replicas > 0"}, {"rule": "self.replicas > 1"}]));
        let props: Props = serde_json::from_value(json!({"type": "object", "properties": {"spec": spec}})).unwrap();
        let (object, expired) = (json!({"spec": {"replicas": 3}}), Interrupt::when(|| true));
        let errors = Rules::new(&props).unwrap().check(&props, &object, None, &ErrorList::new(), Some(&expired));
        assert_eq!(
            errors.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                "spec: Invalid value: \"object\": operation interrupted: context deadline exceeded evaluating rule: self.replicas > 0"
            ]
        );
    }

    #[test]
    fn exceeding_the_budget_stops_the_rules() {
        let rules = json!([{"rule": "self.all(a, self.all(b, self.all(c, a + b + c > 0)))"}, {"rule": "false"}]);
        let list = json!({"type": "array", "items": {"type": "integer"}, "x-kubernetes-validations": rules});
        let (errors, _) = check(&list, &json!(vec![1; 200]), None);
        assert_eq!(
            errors,
            [
                "spec: Invalid value: \"array\": 'operation cancelled: actual cost limit exceeded': no further validation rules will be \
             run due to call cost exceeds limit for rule: self.all(a, self.all(b, self.all(c, a + b + c > 0)))"
            ]
        );
    }
}
