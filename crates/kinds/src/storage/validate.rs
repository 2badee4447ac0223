//! Validators that several kinds of the group share.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::JsonField;

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETERS_BYTES: usize = 256 << 10;

/// Validates a provisioner or driver name.
pub(super) fn driver(root: &JsonField<'_>, key: &str, errors: &mut ErrorList) {
    if root.required(key, errors) {
        let path = root.path.child(key);
        let name = root.str(key).to_lowercase();
        errors.extend(names::is_qualified_name(&name).into_iter().map(|m| field::invalid(&path, &name, m)));
    }
}

/// Validates the parameters of a class.
pub(super) fn parameters(root: &JsonField<'_>, errors: &mut ErrorList) {
    let parameters = root.entries("parameters");
    let path = root.path.child("parameters");
    if parameters.len() > MAX_PARAMETERS {
        errors.push(field::too_long(&path, MAX_PARAMETERS));
        return;
    }
    if parameters.iter().any(|(key, _)| key.is_empty()) {
        errors.push(field::invalid(&path, "", "field can not be empty."));
    }
    if parameters.iter().map(|(key, value)| key.len() + value.text().len()).sum::<usize>() > MAX_PARAMETERS_BYTES {
        errors.push(field::too_long(&path, MAX_PARAMETERS_BYTES));
    }
}
