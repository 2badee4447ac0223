//! Validators that several kinds of the group share.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::Node;

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETERS_SIZE: usize = 256 << 10;

/// Validates a provisioner or driver name.
pub(super) fn driver(root: &Node<'_>, key: &str, errors: &mut ErrorList) {
    if root.required(key, errors) {
        let at = root.path.child(key);
        let name = root.str(key).to_lowercase();
        errors.extend(names::is_qualified_name(&name).into_iter().map(|m| field::invalid(&at, &name, m)));
    }
}

/// Validates the parameters of a class.
pub(super) fn parameters(root: &Node<'_>, errors: &mut ErrorList) {
    let parameters = root.entries("parameters");
    let at = root.path.child("parameters");
    if parameters.len() > MAX_PARAMETERS {
        errors.push(field::too_long(&at, MAX_PARAMETERS));
        return;
    }
    if parameters.iter().any(|(key, _)| key.is_empty()) {
        errors.push(field::invalid(&at, "", "field can not be empty."));
    }
    if parameters.iter().map(|(key, value)| key.len() + value.text().len()).sum::<usize>() > MAX_PARAMETERS_SIZE {
        errors.push(field::too_long(&at, MAX_PARAMETERS_SIZE));
    }
}
