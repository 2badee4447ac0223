//! Image volumes: the kubelet pulls the image, and the runtime mounts it read-only.

use super::mounts::Env;
use crate::cri::Identity;
use crate::error::{Error, Result};
use crate::model::expand::expand;
use crate::model::view::spec;
use k8s_openapi::api::core::v1::{Container, ImageVolumeSource, Pod, VolumeMount};
use std::path::{Component, Path};
use trireme_proto::runtime::v1 as pb;

/// The first releases that mount images, including subPaths. The CRI has no way to query this.
const MIN_VERSIONS: [(&str, (u32, u32)); 2] = [("containerd", (2, 1)), ("cri-o", (1, 33))];

fn source<'a>(pod: &'a Pod, volume: &str) -> Option<&'a ImageVolumeSource> {
    spec(pod).volumes.iter().flatten().find(|v| v.name == volume)?.image.as_ref()
}

/// The images that a container mounts, each once.
///
/// Each is wrapped in a `Container` of the same name, so that it is pulled and reported like the container's own image.
pub(crate) fn images_to_pull(pod: &Pod, container: &Container) -> Vec<Container> {
    let mut images = Vec::new();
    for source in container.volume_mounts.iter().flatten().filter_map(|mount| source(pod, &mount.name)) {
        let image = Container {
            name: container.name.clone(),
            image: source.reference.clone(),
            image_pull_policy: source.pull_policy.clone(),
            ..Container::default()
        };
        if !images.contains(&image) {
            images.push(image);
        }
    }
    images
}

/// Fails for a runtime that is known to be too old. An unknown one that lacks support rejects the empty host path.
pub(crate) fn check_runtime(runtime: &Identity) -> Result<()> {
    runtime.require("image volumes", &MIN_VERSIONS)
}

/// The CRI mount of an image volume, or `None` for any other volume. [`set_image_id`] fills in the image ID.
pub(crate) fn mount(pod: &Pod, mount: &VolumeMount, env: &Env) -> Result<Option<pb::Mount>> {
    let Some(source) = source(pod, &mount.name) else { return Ok(None) };
    let user_specified_image = source.reference.clone().unwrap_or_default();
    Ok(Some(pb::Mount {
        container_path: Path::new("/").join(&mount.mount_path).to_string_lossy().into_owned(),
        readonly: true,
        image: Some(pb::ImageSpec { user_specified_image, ..Default::default() }),
        image_sub_path: sub_path(mount, env)?,
        ..Default::default()
    }))
}

/// Points the mounts of `reference` to the image that was pulled for it.
pub(crate) fn set_image_id(mounts: &mut [pb::Mount], reference: &str, id: &str) {
    let images = mounts.iter_mut().filter_map(|mount| mount.image.as_mut());
    for image in images.filter(|image| image.user_specified_image == reference) {
        id.clone_into(&mut image.image);
    }
}

fn sub_path(mount: &VolumeMount, env: &Env) -> Result<String> {
    let Some(expression) = mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) else {
        return Ok(mount.sub_path.clone().unwrap_or_default());
    };
    // The API server validates only the expression, not its value.
    let path = expand(expression, |name| env.get(name).cloned());
    let message = if path.contains("$(") {
        format!("missing value for variable in subPathExpr \"{expression}\"")
    } else if path.starts_with('/') {
        format!("error SubPath `{path}` must not be an absolute path")
    } else if Path::new(&path).components().any(|part| part == Component::ParentDir) {
        format!("unable to provision SubPath `{path}`: must not contain '..'")
    } else {
        return Ok(path);
    };
    Err(Error::Pod(message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod() -> Pod {
        serde_json::from_value(json!({"spec": {
            "volumes": [
                {"name": "model", "image": {"reference": "model:1", "pullPolicy": "Always"}},
                {"name": "scratch", "emptyDir": {}},
            ],
            "containers": [{"name": "c", "volumeMounts": [
                {"name": "model", "mountPath": "all"},
                {"name": "model", "mountPath": "/part", "subPathExpr": "$(PART)"},
                {"name": "scratch", "mountPath": "/tmp"},
            ]}],
        }}))
        .unwrap()
    }

    fn mounts(part: &str) -> Result<Vec<pb::Mount>> {
        let (pod, env) = (pod(), Env::from([("PART".to_owned(), part.to_owned())]));
        let volume_mounts = spec(&pod).containers[0].volume_mounts.iter().flatten();
        volume_mounts.filter_map(|volume_mount| mount(&pod, volume_mount, &env).transpose()).collect()
    }

    #[test]
    fn an_image_is_pulled_once_with_the_policy_of_its_volume() {
        let pod = pod();
        let images = images_to_pull(&pod, &spec(&pod).containers[0]);
        assert_eq!(json!(images), json!([{"name": "c", "image": "model:1", "imagePullPolicy": "Always"}]));
    }

    #[test]
    fn mounts_are_read_only_and_have_no_host_path() {
        let mut mounts = mounts("etc").unwrap();
        set_image_id(&mut mounts, "model:1", "sha256:1");
        let paths: Vec<_> = mounts.iter().map(|mount| (&*mount.container_path, &*mount.image_sub_path)).collect();
        assert_eq!(paths, [("/all", ""), ("/part", "etc")]);
        for mount in mounts {
            assert!(mount.readonly && mount.host_path.is_empty());
            assert_eq!(mount.image.unwrap().image, "sha256:1");
        }
    }

    #[test]
    fn an_expanded_sub_path_stays_inside_the_image() {
        for part in ["/etc", "a/../..", "$(UNSET)"] {
            assert!(mounts(part).is_err(), "{part}");
        }
    }

    #[test]
    fn old_runtimes_are_rejected() {
        for (name, version, supported) in [
            ("containerd", "1.6.20~ds1", false),
            ("containerd", "v2.0.5", false),
            ("containerd", "v2.1.0", true),
            ("containerd", "2.10.1+unknown", true),
            ("cri-o", "1.30.1", false),
            ("other", "0.1.0", true),
        ] {
            let runtime = Identity { name: name.into(), version: version.into() };
            assert_eq!(check_runtime(&runtime).is_ok(), supported, "{name} {version}");
        }
    }
}
