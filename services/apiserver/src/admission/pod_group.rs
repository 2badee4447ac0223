//! PodGroupProtection: adds the finalizer that protects a PodGroup while Pods refer to it.

use async_trait::async_trait;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};

const GROUP: &str = "scheduling.k8s.io";
const FINALIZER: &str = "scheduling.k8s.io/podgroup-protection";

/// Adds the finalizer that a controller removes once nothing references the group.
///
/// Kubernetes 1.37 serves PodGroups only with the GenericWorkload feature gate, which is off by default. A custom
/// resource of the same name is ignored.
pub(crate) struct PodGroupProtection;

#[async_trait]
impl Plugin for PodGroupProtection {
    fn name(&self) -> &'static str {
        "PodGroupProtection"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        let is_group = attributes.is_resource(GROUP, "podgroups") && attributes.kind.custom.is_none();
        if !is_group || attributes.operation != Operation::Create {
            return Ok(());
        }
        if let Some(group) = attributes.object.as_deref_mut() {
            meta::add_finalizer(group, FINALIZER);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use trireme_kinds::{Kind, Registry};

    use super::*;
    use crate::admission::testing::Write;

    #[tokio::test]
    async fn adds_the_finalizer_once() {
        let template = Registry::builtin().by_resource(GROUP, "v1", "priorityclasses").unwrap();
        let kind = Arc::new(Kind { plural: "podgroups".into(), kind: "PodGroup".into(), ..Kind::clone(&template) });
        for finalizers in [json!([]), json!([FINALIZER])] {
            let group = json!({"metadata": {"name": "g", "finalizers": finalizers}});
            let created = Write::new(kind.clone(), group).mutate(&PodGroupProtection).await.unwrap();
            assert_eq!(created["metadata"]["finalizers"], json!([FINALIZER]));
        }
    }
}
