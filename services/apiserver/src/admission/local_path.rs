//! LocalPathRestriction: the volume provisioner may create only its own StorageClass and CSIDriver.
//!
//! Every node holds the provisioner's credentials, and RBAC cannot restrict a create to a name.

use async_trait::async_trait;
use serde_json::Value;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};

const USER: &str = "trireme:local-path";
const DRIVER: &str = "local-path.trireme.io";
const CLASS: &str = "local-path";
const CLASS_FIELDS: [&str; 6] = ["apiVersion", "kind", "metadata", "provisioner", "reclaimPolicy", "volumeBindingMode"];

/// The `LocalPathRestriction` admission plugin.
pub(crate) struct LocalPathRestriction;

#[async_trait]
impl Plugin for LocalPathRestriction {
    fn name(&self) -> &'static str {
        "LocalPathRestriction"
    }

    fn handles(&self, operation: Operation) -> bool {
        operation == Operation::Create
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if attributes.context.user.name != USER || is_allowed(&attributes.kind.plural, attributes.object()) {
            return Ok(());
        }
        Err(attributes
            .forbidden(format!("{USER} may create only the built-in StorageClass {CLASS} and CSIDriver {DRIVER}")))
    }
}

fn is_allowed(resource: &str, object: &Value) -> bool {
    match resource {
        "storageclasses" => {
            let mut fields = object.as_object().into_iter().flat_map(|fields| fields.keys());
            meta::name(object) == CLASS
                && object["provisioner"] == DRIVER
                && fields.all(|field| CLASS_FIELDS.contains(&field.as_str()))
        }
        "csidrivers" => {
            let mut fields = object["spec"].as_object().into_iter().flatten();
            meta::name(object) == DRIVER && fields.all(|(name, value)| is_built_in_setting(name, value))
        }
        _ => true,
    }
}

/// The built-in driver enables none of the optional features, such as service account tokens.
fn is_built_in_setting(name: &str, value: &Value) -> bool {
    match name {
        "fsGroupPolicy" => value == "File",
        "volumeLifecycleModes" => value.as_array().is_some_and(|modes| *modes == ["Persistent"]),
        _ => value == false,
    }
}
