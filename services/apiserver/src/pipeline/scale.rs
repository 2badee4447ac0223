//! The `scale` subresource.
//!
//! A write is an update of the parent object. Field managers and admission plugins see the Scale, and the kind's
//! validation sees the object.

use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry, ScalePaths};
use trireme_machinery::gvk::{GroupResource, GroupVersionKind};
use trireme_machinery::labels::Selector;
use trireme_machinery::ownership::{self, Set};
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::{field, go, meta, tree};

use super::engine::{Engine, Target};
use super::mutation::RunAdmission;
use super::ownership::FieldManager;
use super::update::{Change, check_identity};
use super::write_op::WriteOp;
use super::{ApiResponse, ObjectBody, ObjectResponse};
use crate::input::bodies;
use crate::input::options::WriteOptions;
use crate::types::Context;

/// The name of the subresource.
pub(super) const SCALE: &str = "scale";
/// The path of a Scale's desired replica count.
const REPLICAS_PATH: &[&str] = &["spec", "replicas"];
/// The value that a patch sees if the object has no replica count, as in upstream.
const UNSET_REPLICAS: i64 = i32::MIN as i64;

/// Translates a change to a Scale into a change to its parent object.
struct ScaleChange<'a> {
    change: &'a mut dyn Change,
    /// The write as admission plugins see it.
    write: WriteOp<'a>,
    options: &'a WriteOptions,
    paths: &'a ScalePaths,
}

// === impl Engine ===

impl Engine {
    /// Changes an object's Scale.
    pub(super) async fn update_scale(
        &self,
        context: &Context,
        target: &Target,
        change: &mut dyn Change,
        options: &WriteOptions,
    ) -> Result<ApiResponse, Status> {
        let write = self.begin_update(context, target, SCALE, options, RunAdmission::Yes);
        let mut scale_change = ScaleChange { change, write, options, paths: paths(&target.kind)? };
        // Field ownership is tracked on the Scale. An empty manager prevents tracking it again on the object.
        let options = WriteOptions { field_manager: String::new(), ..options.clone() };
        let updated = self.update_object(context, target, SCALE, &mut scale_change, &options, RunAdmission::No).await?;
        response_object(&target.kind, &updated.object.value())
    }
}

// === impl ScaleChange ===

impl ScaleChange<'_> {
    /// The field of the object's replicas in a version.
    fn replicas_in(&self, api_version: &str) -> Set {
        let kind = self.write.engine.kind_in_version(&self.write.target.kind, api_version);
        let paths = kind.as_ref().and_then(|kind| kind.scale.as_ref());
        paths.map(|paths| Set::of(&[&path_segments(&paths.spec_replicas)])).unwrap_or_default()
    }

    /// Returns a Scale's desired replica count. A custom resource's count is left to its own validation.
    fn validated_replicas(&self, scale: &Value, object: &Value) -> Result<i64, Status> {
        let (target, replicas) = (self.write.target, tree::integer(scale, REPLICAS_PATH).unwrap_or(0));
        if target.kind.custom.is_some() {
            if replicas == UNSET_REPLICAS {
                let path = go::quote(&self.paths.spec_replicas);
                return Err(Status::bad_request(format!("the spec replicas field {path} cannot be empty")));
            }
            return Ok(replicas);
        }
        if replicas < 0 {
            let path = Path::new("spec").child("replicas");
            let error = field::invalid(&path, &replicas, "must be greater than or equal to 0");
            return Err(Status::invalid(&kind()?.gvk(), &target.name, vec![error]));
        }
        let (uid, object_uid) = (meta::uid(scale), meta::uid(object));
        if !uid.is_empty() && uid != object_uid {
            let resource = GroupResource::new(&*target.kind.group, format!("{}/{SCALE}", target.kind.plural));
            let reason = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {object_uid}");
            return Err(Status::conflict(&resource, &target.name, reason));
        }
        Ok(replicas)
    }
}

#[async_trait]
impl Change for ScaleChange<'_> {
    async fn apply(&mut self, object: Option<&Value>) -> Result<Value, Status> {
        let mut object = object.ok_or_else(|| self.write.target.not_found())?.clone();
        let mut old = scale_of(self.paths, &object);
        if desired_replicas(self.paths, &object).is_none() {
            tree::set(&mut old, REPLICAS_PATH, UNSET_REPLICAS);
        }
        ownership::scale::to_subresource(&object, &mut old, |version| self.replicas_in(version));

        let mut new = self.change.apply(Some(&old)).await?;
        check_identity(&mut new, self.write.target)?;
        let manager = FieldManager { kind: kind()?, ..self.write.field_manager(self.options) };
        manager.track(Some(&old), &mut new).await;
        self.write.mutate(&mut new, Some(&old)).await?;

        let replicas = self.validated_replicas(&new, &object)?;
        tree::set(&mut object, &path_segments(&self.paths.spec_replicas), replicas);
        // If the client specifies a resourceVersion, it must still be current.
        if !meta::resource_version(&new).is_empty() {
            meta::set_resource_version(&mut object, meta::resource_version(&new));
        }
        ownership::scale::to_parent(&new, &mut object, |version| self.replicas_in(version));
        Ok(object)
    }

    async fn validate(&mut self, new: &Value, old: &Value) -> Result<(), Status> {
        self.write.admit_validating(&mut scale_of(self.paths, new), Some(&scale_of(self.paths, old))).await
    }

    fn uid(&self) -> Option<&str> {
        self.change.uid()
    }
}

/// The kind of a Scale.
pub(super) fn kind() -> Result<&'static Arc<Kind>, Status> {
    static KIND: LazyLock<Option<Arc<Kind>>> =
        LazyLock::new(|| bodies::find_kind(Registry::builtin(), &GroupVersionKind::new("autoscaling", "v1", "Scale")));
    KIND.as_ref().ok_or_else(Status::unknown_resource)
}

/// Returns the Scale of an object of the kind `parent`.
pub(super) fn response_object(parent: &Kind, object: &Value) -> Result<ApiResponse, Status> {
    let paths = paths(parent)?;
    if desired_replicas(paths, object).is_none() {
        let path = go::quote(&paths.spec_replicas);
        return Err(Status::internal(format!("the spec replicas field {path} does not exist")));
    }
    let object = ObjectBody::Value(scale_of(paths, object));
    Ok(ApiResponse::Object(ObjectResponse { code: 200, kind: Some(kind()?.clone()), object }))
}

fn paths(kind: &Kind) -> Result<&ScalePaths, Status> {
    kind.scale.as_ref().ok_or_else(Status::unknown_resource)
}

fn path_segments(dotted: &str) -> Vec<&str> {
    dotted.trim_start_matches('.').split('.').collect()
}

/// Returns an object's desired replica count, if it is set.
fn desired_replicas(paths: &ScalePaths, object: &Value) -> Option<i64> {
    tree::integer(object, &path_segments(&paths.spec_replicas))
}

/// The Scale of an object.
fn scale_of(paths: &ScalePaths, object: &Value) -> Value {
    let status = json!({"replicas": tree::integer(object, &path_segments(&paths.status_replicas)).unwrap_or(0)});
    let mut scale = json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "spec": {}, "status": status});
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object["metadata"].get(field) {
            tree::set(&mut scale, &["metadata", field], value.clone());
        }
    }
    if let Some(replicas) = desired_replicas(paths, object).filter(|replicas| *replicas != 0) {
        tree::set(&mut scale, REPLICAS_PATH, replicas);
    }
    let selector =
        paths.selector.as_deref().and_then(|path| tree::get(object, &path_segments(path))).map(selector_text);
    if let Some(selector) = selector.filter(|text| !text.is_empty()) {
        tree::set(&mut scale, &["status", "selector"], selector);
    }
    scale
}

/// The selector as text. A plain label map (ReplicationController) and a string are also accepted.
fn selector_text(selector: &Value) -> String {
    match selector {
        Value::String(text) => text.clone(),
        Value::Object(map)
            if map.contains_key("matchLabels") || map.contains_key("matchExpressions") || map.is_empty() =>
        {
            Selector::from_label_selector(selector).map(|selector| selector.to_string()).unwrap_or_default()
        }
        Value::Object(map) => {
            let labels: Vec<String> =
                map.iter().map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default())).collect();
            labels.join(",")
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_become_text() {
        assert_eq!(selector_text(&json!({"matchLabels": {"app": "web"}})), "app=web");
        assert_eq!(selector_text(&json!({"app": "web", "tier": "a"})), "app=web,tier=a");
    }
}
