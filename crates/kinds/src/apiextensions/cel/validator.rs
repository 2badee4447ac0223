//! Evaluates `x-kubernetes-validations`
//! ([rules](https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#validation-rules)).
//!
//! All rules of a request share one cost budget. A violation in a value that an update leaves unchanged is only a warning,
//! unless the rule refers to the old value.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_cel::{Error, Interrupt, Meter, Program, Value as Cel, limit};
use trireme_machinery::field::{self, ErrorList, ErrorType};
use trireme_machinery::path::Path;

use super::bind::bind;
use super::{Compiled, Declared};
use crate::apiextensions::{Props, Rule, ratcheting};

/// The maximum length of a message expression's result, in bytes.
const MAX_MESSAGE: usize = 5 * 1024;
/// Reported when other errors prevent the rules from running.
const UNCHECKED: &str = "some validation rules were not checked because the object was invalid; correct the existing errors to \
                         complete validation";

/// The rules of a value and of its children.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    own: Vec<Ready>,
    /// The rules of a list's elements or a map's values.
    each: Option<Box<Rules>>,
    fields: BTreeMap<String, Rules>,
}

/// A successfully compiled rule.
#[derive(Debug)]
struct Ready {
    program: Result<Program, String>,
    message: Option<Program>,
    uses_old: bool,
}

/// A value's old counterpart, if the two can be correlated.
#[derive(Debug, Clone, Copy)]
struct Before<'a> {
    value: Option<&'a Value>,
    /// Whether the value, or its nearest ancestor that has an old value, is unchanged.
    same: bool,
    /// Whether ratcheting applies.
    ratchets: bool,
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
                _ = checker.value(&rules, props, default, Before { value, same: false, ratchets: false }, at);
            }
        }
        *meter = checker.meter;
        checker.errors
    }

    fn compile(props: &Props, is_resource: bool) -> Option<Self> {
        if props.all().iter().all(|props| props.rules.is_empty()) {
            return None;
        }
        Self::of(props, Declared::new(props, is_resource, "selfType").as_ref())
    }

    fn of(props: &Props, declared: Option<&Declared>) -> Option<Self> {
        let ready = |rule: &Rule| {
            let compiled = Compiled::new(declared?, rule)?;
            let uses_old = compiled.uses_old();
            let message = compiled.message.and_then(Result::ok).map(|message| message.program());
            Some(Ready { program: compiled.rule.map(|rule| rule.program()), message, uses_old })
        };
        let own: Vec<Ready> = props.rules.iter().filter_map(ready).collect();
        let each =
            props.item().or(props.additional()).and_then(|each| Self::of(each, declared.and_then(Declared::each)));
        let fields = props.properties.iter().filter_map(|(name, props)| {
            let rules = match declared.and_then(|declared| declared.field(name)) {
                Some(declared) => Self::of(props, Some(declared)),
                None => Self::of(props, Declared::new(props, props.embedded, "selfType").as_ref()),
            };
            Some((name.clone(), rules?))
        });
        let rules = Self { own, each: each.map(Box::new), fields: fields.collect() };
        let has_any = !rules.own.is_empty() || rules.each.is_some() || !rules.fields.is_empty();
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
        let blocks = |error: &field::Error| {
            use ErrorType::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
            matches!(error.error_type, NotSupported | Required | TooLong | TooMany | TypeInvalid)
        };
        if errors.iter().any(blocks) {
            return vec![field::invalid(&Path::nil(), &Value::Null, UNCHECKED)];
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
        only_warns: bool,
        interrupt: Option<&Interrupt>,
    ) -> Checker {
        let mut checker = Checker::new(Meter::new(limit::REQUEST), interrupt, only_warns);
        let before = Before { value: old, same: ratcheting::is_unchanged(props, object, old), ratchets: true };
        // An error here only means that the budget or time ran out, which has already been reported.
        _ = checker.value(self, props, object, before, &Path::nil());
        checker
    }
}

/// Stops all further checks.
struct Spent;

struct Checker {
    meter: Meter,
    interrupt: Interrupt,
    errors: ErrorList,
    warnings: Vec<String>,
    /// Run only rules whose violation would be a warning.
    only_warns: bool,
}

impl Checker {
    fn new(meter: Meter, interrupt: Option<&Interrupt>, only_warns: bool) -> Self {
        let interrupt = interrupt.cloned().unwrap_or_default();
        Self { meter, interrupt, errors: ErrorList::new(), warnings: Vec::new(), only_warns }
    }

    fn value(&mut self, rules: &Rules, props: &Props, value: &Value, old: Before<'_>, at: &Path) -> Result<(), Spent> {
        if value.is_null() {
            return Ok(());
        }
        self.own(rules, props, value, old, at)?;
        match value {
            Value::Array(items) => {
                let Some((rules, item_props)) = rules.each.as_deref().zip(props.item()) else { return Ok(()) };
                for (index, (item, was)) in ratcheting::correlate(props, items, old.value).enumerate() {
                    let old = old.part(item_props, item, was);
                    self.value(rules, item_props, item, old, &at.index(index))?;
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    let was = old.value.and_then(|old| old.get(name));
                    if let Some((rules, props)) = rules.fields.get(name).zip(props.properties.get(name)) {
                        self.value(rules, props, value, old.part(props, value, was), &at.child(name))?;
                    } else if let Some((rules, props)) = rules.each.as_deref().zip(props.additional()) {
                        self.value(rules, props, value, old.part(props, value, was), &at.key(name))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Runs the rules of this value, excluding those of its children.
    fn own(&mut self, rules: &Rules, props: &Props, value: &Value, old: Before<'_>, at: &Path) -> Result<(), Spent> {
        if rules.own.is_empty() || (self.only_warns && !old.same) {
            return Ok(());
        }
        let now = bind(props, value);
        let before = old.value.filter(|old| !old.is_null()).map(|old| bind(props, old));
        for (rule, ready) in props.rules.iter().filter(|rule| !rule.rule.trim().is_empty()).zip(&rules.own) {
            let old_self = if rule.optional_old_self == Some(true) {
                Some(Cel::Optional(before.clone().map(Into::into)))
            } else {
                before.clone()
            };
            if ready.uses_old && (old_self.is_none() || self.only_warns) {
                continue;
            }
            let invalid = |why: String| field::invalid(at, &props.ty, why);
            let program = match &ready.program {
                Ok(program) => program,
                Err(error) => {
                    self.errors.push(invalid(format!("rule compile error: {error}")));
                    continue;
                }
            };
            let variables = [("self", now.clone()), ("oldSelf", old_self.unwrap_or(Cel::Null))];
            match self.run(program, &variables) {
                Ok(Cel::Bool(true)) => continue,
                Ok(_) => {}
                Err(Failed::Budget) => {
                    let why =
                        "validation failed due to running out of cost budget, no further validation rules will be run";
                    self.errors.push(invalid(why.to_owned()));
                    return Err(Spent);
                }
                Err(Failed::Of(error)) => {
                    let (named, is_cost, is_over) =
                        (name(rule), matches!(error, Error::Cost), matches!(error, Error::Interrupted));
                    let error = error.to_string();
                    self.errors.push(invalid(if is_cost {
                        format!("'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {named}")
                    } else if error.starts_with("no such overload") {
                        let why = "call arguments did not match a supported operator, function or macro signature for rule";
                        format!("'{error}': {why}: {named}")
                    } else {
                        format!("{error} evaluating rule: {named}")
                    }));
                    if is_cost || is_over {
                        return Err(Spent);
                    }
                    continue;
                }
            }
            let made = ready.message.as_ref().and_then(|message| self.message(message, &variables));
            let broken = broken(rule, props, value, at, made);
            if old.same && !ready.uses_old {
                self.warnings.push(broken.to_string());
            } else {
                self.errors.push(broken);
            }
        }
        Ok(())
    }

    /// Runs one expression, limited by the per-expression cost limit and the remaining budget.
    fn run(&mut self, program: &Program, variables: &[(&str, Cel); 2]) -> Result<Cel, Failed> {
        let mut meter = Meter::new(limit::CALL).interrupted_by(&self.interrupt);
        let result = program.evaluate(variables, &mut meter);
        if self.meter.charge(meter.spent()).is_err() {
            return Err(Failed::Budget);
        }
        result.map_err(Failed::Of)
    }

    /// The result of a message expression, if it is a valid message.
    fn message(&mut self, program: &Program, variables: &[(&str, Cel); 2]) -> Option<String> {
        let Ok(Cel::String(text)) = self.run(program, variables) else { return None };
        let text = text.trim();
        let is_good = !text.is_empty() && text.len() <= MAX_MESSAGE && !text.contains('\n');
        is_good.then(|| text.to_owned())
    }
}

/// Why an evaluation failed.
enum Failed {
    /// The shared cost budget is exhausted.
    Budget,
    Of(Error),
}

/// A rule's name in messages.
fn name(rule: &Rule) -> &str {
    if rule.message.is_empty() { rule.rule.trim() } else { rule.message.trim() }
}

/// The error for a violated rule.
fn broken(rule: &Rule, props: &Props, value: &Value, at: &Path, message: Option<String>) -> field::Error {
    let detail = message.unwrap_or_else(|| match rule.message.trim() {
        "" => format!("failed rule: {}", name(rule)),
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

impl<'a> Before<'a> {
    /// Descends to a field or element, given its value `now` and what it `was`.
    fn part(self, props: &Props, now: &Value, was: Option<&'a Value>) -> Self {
        Self { value: was, same: self.same || (self.ratchets && ratcheting::is_unchanged(props, now, was)), ..self }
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
    fn broken_rules_are_told() {
        let spec = json!({"minReplicas": 0, "replicas": 20, "maxReplicas": 10});
        let below = "self.replicas <= self.maxReplicas";
        for (rule, expected) in [
            (json!({"rule": "self.minReplicas <= self.replicas"}), None),
            (json!({"rule": below}), Some("spec: Invalid value: failed rule: self.replicas <= self.maxReplicas")),
            (json!({"rule": below, "message": "too many"}), Some("spec: Invalid value: too many")),
            (
                json!({"rule": below, "messageExpression": "'at most %d'.format([self.maxReplicas])"}),
                Some("spec: Invalid value: at most 10"),
            ),
            (
                json!({"rule": below, "message": "no", "reason": "FieldValueForbidden", "fieldPath": ".replicas"}),
                Some("spec.replicas: Forbidden: no"),
            ),
            (json!({"rule": below, "message": "no", "reason": "FieldValueDuplicate"}), Some("spec: Duplicate value")),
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
        let grows = cron_tab(json!([{"rule": "self.replicas > oldSelf.replicas", "message": "grows"}]));
        assert_eq!(check(&grows, &many, None).0, Vec::<String>::new());
        assert_eq!(check(&grows, &many, Some(&few)).0, Vec::<String>::new());
        assert_eq!(check(&grows, &many, Some(&many)).0, ["spec: Invalid value: grows"]);
        let optional =
            json!([{"rule": "oldSelf.hasValue() || self.replicas < 3", "optionalOldSelf": true, "message": "small"}]);
        assert_eq!(check(&cron_tab(optional.clone()), &many, None).0, ["spec: Invalid value: small"]);
        assert_eq!(check(&cron_tab(optional), &many, Some(&few)).0, Vec::<String>::new());
    }

    /// List elements are correlated by their keys. Values are typed by their schema, whatever their names.
    #[test]
    fn rules_see_values_by_their_schema() {
        let fields = json!({"name": {"type": "string"}, "max-age": {"type": "string", "format": "duration"}});
        let rules = json!([
            {"rule": "self.max__dash__age < duration('1h')", "message": "too old"},
            {"rule": "self.max__dash__age >= oldSelf.max__dash__age", "message": "younger"},
        ]);
        let item =
            json!({"type": "object", "properties": fields, "required": ["name"], "x-kubernetes-validations": rules});
        let keyed = json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "type": "array", "items": item});
        let list = json!({"type": "object", "properties": {"all": keyed}});
        let now = json!({"all": [{"name": "b", "max-age": "2h"}, {"name": "a", "max-age": "5m"}]});
        let old = json!({"all": [{"name": "a", "max-age": "10m"}, {"name": "b", "max-age": "1m"}]});
        assert_eq!(
            check(&list, &now, Some(&old)).0,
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
        let (object, over) = (json!({"spec": {"replicas": 3}}), Interrupt::when(|| true));
        let errors = Rules::new(&props).unwrap().check(&props, &object, None, &ErrorList::new(), Some(&over));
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
