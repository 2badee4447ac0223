//! Repairs `managedFields` after a mutating webhook or policy.
//!
//! Webhooks built with old clients drop unknown fields, and a policy can patch the list into an invalid state.

use serde_json::Value;
use trireme_machinery::{meta, ownership};

use crate::types::Context;

/// Restores the previous managed fields if those in `changed` are invalid.
pub(super) fn restore_if_invalid(context: &Context, before: &Value, changed: &mut Value) {
    let (previous, found) = (meta::managed_fields(before), meta::managed_fields(changed));
    if previous == found {
        return;
    }
    if let Err(reason) = ownership::check_managers(found) {
        context.warn(format!(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated \
             mutating admission controller; please fix your requests: {reason}"
        ));
        meta::set_managed_fields(changed, previous.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::types::{RequestInfo, UserInfo};

    #[test]
    fn restores_invalid_managed_fields() {
        let object = |entry: Value| json!({"metadata": {"managedFields": [entry]}});
        let manager = |name: &str| json!({"manager": name, "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {}});
        let context = Context::new(RequestInfo::default(), UserInfo::default());
        let before = object(manager("a"));
        let mut changed = object(manager("b"));
        restore_if_invalid(&context, &before, &mut changed);
        assert_eq!((changed, context.warnings().len()), (object(manager("b")), 0));
        let mut changed = object(json!({"manager": "a", "operation": "Update", "apiVersion": "v1"}));
        restore_if_invalid(&context, &before, &mut changed);
        assert_eq!(changed, before);
        let [warning] = &context.warnings()[..] else { panic!("{:?}", context.warnings()) };
        assert!(
            warning.ends_with("please fix your requests: missing fieldsType in managed fields entry 0"),
            "{warning}"
        );
    }
}
