//! Installs the default StorageClass and the CSIDriver, once per cluster.
//!
//! The CSIDriver is created last and records that the installation is complete. From then on the class belongs to the
//! administrator: it is neither updated nor recreated.

use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use trireme_client::{ApiResource, Client, DeleteParams, DynObject, Error, ListParams, PostParams};

use crate::PROVISIONER;
use crate::plan::annotation;

const CLASS: &str = "local-path";
const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
const BETA_IS_DEFAULT: &str = "storageclass.beta.kubernetes.io/is-default-class";
/// Distinguishes the installed objects from an administrator's objects of the same names.
const CREATED_BY: &str = "app.kubernetes.io/created-by";

#[derive(Debug, PartialEq, Eq)]
enum Step {
    CreateClass { is_default: bool },
    CreateDriver,
    DeleteClass,
    DeleteDriver,
}

/// Installs or removes both objects. Every node does this at startup, so another may have been faster.
pub(crate) async fn sync(client: &Client, enabled: bool) -> anyhow::Result<()> {
    let (class, driver) = (ApiResource::of::<StorageClass>(), ApiResource::of::<CSIDriver>());
    let installed = client.metadata(&driver, "").get_opt(PROVISIONER).await?.map(|driver| driver.metadata);
    let classes = client.metadata(&class, "").list(&ListParams::default()).await?.items;
    let classes: Vec<ObjectMeta> = classes.into_iter().map(|class| class.metadata).collect();
    for step in plan(enabled, &classes, installed.as_ref()) {
        match step {
            Step::CreateClass { is_default } => create(client, &class, storage_class(is_default)).await?,
            Step::CreateDriver => create(client, &driver, csi_driver()).await?,
            Step::DeleteClass => delete(client, &class, CLASS).await?,
            Step::DeleteDriver => delete(client, &driver, PROVISIONER).await?,
        }
    }
    Ok(())
}

fn plan(enabled: bool, classes: &[ObjectMeta], driver: Option<&ObjectMeta>) -> Vec<Step> {
    let class = classes.iter().find(|class| class.name.as_deref() == Some(CLASS));
    let mut steps = Vec::new();
    if !enabled {
        steps.extend(class.is_some_and(is_built_in).then_some(Step::DeleteClass));
        steps.extend(driver.is_some_and(is_built_in).then_some(Step::DeleteDriver));
    } else if driver.is_none() {
        let is_default = !classes.iter().any(is_default);
        steps.extend(class.is_none().then_some(Step::CreateClass { is_default }));
        steps.push(Step::CreateDriver);
    }
    steps
}

fn is_default(class: &ObjectMeta) -> bool {
    [IS_DEFAULT, BETA_IS_DEFAULT].iter().any(|key| annotation(class, key) == Some("true"))
}

fn is_built_in(object: &ObjectMeta) -> bool {
    object.labels.as_ref().and_then(|labels| labels.get(CREATED_BY)).is_some_and(|creator| creator == PROVISIONER)
}

fn storage_class(is_default: bool) -> Value {
    json!({
        "metadata": {
            "name": CLASS,
            "labels": {CREATED_BY: PROVISIONER},
            "annotations": {IS_DEFAULT: is_default.to_string()},
        },
        "provisioner": PROVISIONER,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
    })
}

fn csi_driver() -> Value {
    json!({
        "metadata": {"name": PROVISIONER, "labels": {CREATED_BY: PROVISIONER}},
        "spec": {"attachRequired": false, "fsGroupPolicy": "File", "volumeLifecycleModes": ["Persistent"]},
    })
}

async fn create(client: &Client, resource: &ApiResource, object: Value) -> anyhow::Result<()> {
    match client.dynamic(resource, "").create(&PostParams::default(), &DynObject::new(object)?).await {
        Ok(_) => tracing::info!("created the built-in {}", resource.kind),
        Err(error) if error.is_already_exists() => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

async fn delete(client: &Client, resource: &ApiResource, name: &str) -> Result<(), Error> {
    match client.dynamic(resource, "").delete(name, &DeleteParams::default()).await {
        Ok(_) => tracing::info!("deleted the built-in {}", resource.kind),
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Step::{CreateClass, CreateDriver, DeleteClass, DeleteDriver};
    use super::*;
    use crate::from_json;

    #[test]
    fn the_class_never_becomes_a_second_default() {
        assert_eq!(plan(true, &[], None), [CreateClass { is_default: true }, CreateDriver]);
        for (key, value, is_default) in
            [(IS_DEFAULT, "true", false), (BETA_IS_DEFAULT, "true", false), (IS_DEFAULT, "false", true)]
        {
            let other = from_json(&json!({"name": "ssd", "annotations": {key: value}}));
            assert_eq!(plan(true, &[other], None), [CreateClass { is_default }, CreateDriver]);
        }
    }

    #[test]
    fn an_edited_or_deleted_class_is_left_alone() {
        let driver = from_json(&csi_driver()["metadata"]);
        let edited = [from_json(&storage_class(false)["metadata"])];
        assert_eq!(plan(true, &edited, Some(&driver)), []);
        assert_eq!(plan(true, &[], Some(&driver)), []);
        assert_eq!(plan(true, &edited, None), [CreateDriver]);
    }

    #[test]
    fn disabling_removes_only_the_built_in_objects() {
        let driver = from_json(&csi_driver()["metadata"]);
        let class = from_json(&storage_class(true)["metadata"]);
        assert_eq!(plan(false, &[class], Some(&driver)), [DeleteClass, DeleteDriver]);
        assert_eq!(plan(false, &[from_json(&json!({"name": CLASS}))], None), []);
    }
}
