//! CEL device selectors.
//!
//! Upstream: `k8s.io/dynamic-resource-allocation/cel`.

use std::rc::Rc;
use std::sync::LazyLock;

use trireme_cel::{Env, Sizes, Type};
use trireme_machinery::field::{self, ErrorList};

use super::common::check_max_items;
use crate::check::JsonField;

const MAX_SELECTORS: usize = 32;

/// The maximum length of an expression in bytes, and its maximum cost.
const MAX_EXPRESSION_BYTES: usize = 10 * 1024;
const MAX_COST: u64 = 1_000_000;
/// The maximum number of attributes and capacities of a device.
const MAX_ATTRIBUTES: u64 = 32;

static ENV: LazyLock<Env> = LazyLock::new(Env::device_selector);

struct DeviceSizes;

impl Sizes for DeviceSizes {
    fn max(&self, path: &[Rc<str>]) -> Option<u64> {
        match path.iter().map(|step| &**step).collect::<Vec<_>>().as_slice() {
            ["device", "attributes" | "capacity"] | ["device", "attributes" | "capacity", "@values"] => {
                Some(MAX_ATTRIBUTES)
            }
            _ => None,
        }
    }
}

/// Validates a list of selectors.
pub(super) fn validate_selectors(parent: &JsonField<'_>, errors: &mut ErrorList) {
    if !check_max_items(parent, "selectors", MAX_SELECTORS, errors) {
        return;
    }
    for selector in parent.list("selectors") {
        let Some(cel) = selector.get_opt("cel") else {
            selector.required_non_null("cel", errors);
            continue;
        };
        let text = cel.str("expression");
        let path = cel.path.child("expression");
        if text.len() > MAX_EXPRESSION_BYTES {
            errors.push(field::too_long(&path, MAX_EXPRESSION_BYTES));
            continue;
        }
        match ENV.compile(text) {
            Err(error) => errors.push(field::invalid(&path, text, error.rejection_message())),
            Ok(expression) if !matches!(expression.output(), Type::Bool | Type::Dyn) => {
                let detail = format!("must evaluate to bool or the unknown type, not {}", expression.output());
                errors.push(field::invalid(&path, text, detail));
            }
            Ok(expression) if expression.cost(&DeviceSizes).max > MAX_COST => {
                errors.push(field::forbidden(&path, "too complex, exceeds cost limit"));
            }
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors_of(expression: &str) -> Vec<String> {
        let object = json!({"selectors": [{"cel": {"expression": expression}}]});
        let mut errors = ErrorList::new();
        validate_selectors(&JsonField::root(&object), &mut errors);
        errors.iter().map(ToString::to_string).collect()
    }

    /// The expressions from the documentation and from `k8s.io/dynamic-resource-allocation/cel`, with recorded errors.
    #[test]
    fn selectors_are_type_checked() {
        for expression in [
            "device.driver == 'dra.example.com'",
            "device.attributes['dra.example.com'].family == 'gpu' && device.allowMultipleAllocations",
            "device.capacity['dra.example.com'].memory.isGreaterThan(quantity('10Gi'))",
            "cel.bind(dra, device.attributes['dra.example.com'], dra.someBool && dra.anotherBool)",
            "device.attributes['dra.example.com'].driverVersion.isGreaterThan(semver('1.0.0'))",
        ] {
            assert_eq!(errors_of(expression), Vec::<String>::new(), "{expression}");
        }
        assert_eq!(
            errors_of("a.example.com"),
            [
                "selectors[0].cel.expression: Invalid value: \"a.example.com\": compilation failed: ERROR: <input>:1:1: undeclared \
             reference to 'a' (in container '')\n | a.example.com\n | ^"
            ]
        );
        assert!(errors_of("device.driver")[0].ends_with("must evaluate to bool or the unknown type, not string"));
    }
}
