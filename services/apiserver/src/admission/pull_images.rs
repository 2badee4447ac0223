//! AlwaysPullImages: forces a pull, so that a Pod cannot use a cached image that it has no credentials for.

use std::collections::HashSet;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_machinery::field;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;

use super::errors::unclassified_error;
use super::{Attributes, Operation, Plugin};
use crate::pod::{CONTAINER_FIELDS, containers, items, text};

const ALWAYS: &str = "Always";

/// The `AlwaysPullImages` admission plugin.
pub(crate) struct AlwaysPullImages;

/// Whether the write adds images to a Pod.
fn applies(attributes: &Attributes<'_>) -> bool {
    if !attributes.is_resource("", "pods") {
        return false;
    }
    match attributes.operation {
        Operation::Create => true,
        Operation::Update => {
            let images = |pod: &Value| {
                containers(&pod["spec"]).map(|(_, container)| container["image"].clone()).collect::<HashSet<Value>>()
            };
            !images(attributes.object()).is_subset(&images(attributes.old.unwrap_or(&Value::Null)))
        }
        Operation::Delete | Operation::Connect => false,
    }
}

#[async_trait]
impl Plugin for AlwaysPullImages {
    fn name(&self) -> &'static str {
        "AlwaysPullImages"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec")) else { return Ok(()) };
        for list in CONTAINER_FIELDS {
            for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                container["imagePullPolicy"] = json!(ALWAYS);
            }
        }
        for volume in spec.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
            if volume["image"].is_object() {
                volume["image"]["pullPolicy"] = json!(ALWAYS);
            }
        }
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        let (spec, path) = (&attributes.object()["spec"], Path::new("spec"));
        let mut errors = Vec::new();
        let mut validate = |found: &str, field_path: Path| {
            if found != ALWAYS {
                errors.push(attributes.forbidden(field::not_supported(&field_path, found, [ALWAYS])).message);
            }
        };
        for list in CONTAINER_FIELDS {
            for (index, container) in items(&spec[list]).enumerate() {
                validate(text(container, "imagePullPolicy"), path.child(list).index(index).child("imagePullPolicy"));
            }
        }
        for (index, volume) in items(&spec["volumes"]).enumerate().filter(|(_, volume)| volume["image"].is_object()) {
            let field_path = path.child("volumes").index(index).child("image").child("pullPolicy");
            validate(text(&volume["image"], "pullPolicy"), field_path);
        }
        if errors.is_empty() { Ok(()) } else { Err(unclassified_error(field::aggregate(&errors))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::testing::Write;

    fn pod(image: &str, policy: &str) -> Value {
        let container = |name: &str| json!({"name": name, "image": image, "imagePullPolicy": policy});
        let volumes =
            json!([{"name": "v", "image": {"reference": "r", "pullPolicy": policy}}, {"name": "e", "emptyDir": {}}]);
        let spec = json!({"initContainers": [container("i")], "containers": [container("c")], "volumes": volumes});
        json!({"metadata": {"name": "p"}, "spec": spec})
    }

    #[tokio::test]
    async fn new_images_are_pulled() {
        let created = Write::create("", "pods", pod("i", "Never")).mutate(&AlwaysPullImages).await.unwrap();
        assert_eq!(created, pod("i", ALWAYS));
        let write = Write::update("", "pods", pod("i", "Never"), pod("i", "Never"));
        assert_eq!(write.mutate(&AlwaysPullImages).await.unwrap(), pod("i", "Never"), "no image is new");
        let write = Write::update("", "pods", pod("old", "Never"), pod("i", "Never"));
        assert_eq!(write.mutate(&AlwaysPullImages).await.unwrap(), pod("i", ALWAYS));
    }

    #[tokio::test]
    async fn rejects_a_reverted_pull_policy() {
        let mut object = pod("i", ALWAYS);
        Write::create("", "pods", object.clone()).validate(&AlwaysPullImages).await.unwrap();
        object["spec"]["containers"][0]["imagePullPolicy"] = json!("IfNotPresent");
        let rejected = Write::create("", "pods", object).validate(&AlwaysPullImages).await.unwrap_err();
        let reason = "pods \"p\" is forbidden: spec.containers[0].imagePullPolicy: Unsupported value: \"IfNotPresent\": \
                   supported values: \"Always\"";
        assert_eq!((rejected.code, rejected.message.as_str()), (500, reason));
        let rejected = Write::create("", "pods", pod("i", "Never")).validate(&AlwaysPullImages).await.unwrap_err();
        assert!(rejected.message.starts_with("[pods \"p\" is forbidden: spec.initContainers[0]"), "{rejected:?}");
        assert!(rejected.message.contains("spec.volumes[0].image.pullPolicy: Unsupported value: \"Never\""));
    }
}
