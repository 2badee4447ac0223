use super::plugin::{Request, Sharing};
use super::*;
use crate::api::Objects;
use crate::error::{Error, Result};
use crate::model::downward::DownwardValues;
use async_trait::async_trait;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec, TokenRequestStatus};
use k8s_openapi::api::core::v1::{ConfigMap, EmptyDirVolumeSource, Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex};

/// Sets up the volumes of a Pod in order, without the manager.
async fn set_up(
    root: &VolumeRoot,
    pod: &Pod,
    downward_values: &DownwardValues,
    objects: &dyn Objects,
    credentials: &mut Credentials,
) -> Result<Volumes> {
    let plugins = plugins::built_in(root, None, None);
    let uid = crate::model::view::uid(pod);
    root.make_pod_dirs(uid)?;

    let mut volumes = Volumes::new();
    for volume in needs::volumes(pod) {
        let request = Request { pod, downward_values, objects, credentials };
        let prepared = operation::prepare(&plugins, volume, request).await?;
        volumes.insert(volume.name.clone(), prepared.set_up(root, uid, Sharing::Exclusive)?);
    }
    Ok(volumes)
}

#[derive(Default)]
struct FakeObjects {
    config_maps: Mutex<BTreeMap<String, ConfigMap>>,
    requested_audiences: Mutex<Vec<Option<Vec<String>>>>,
}

impl FakeObjects {
    fn put(&self, name: &str, data: serde_json::Value) {
        let map = serde_json::from_value(serde_json::json!({"metadata": {"name": name}, "data": data})).unwrap();
        self.config_maps.lock().unwrap().insert(name.into(), map);
    }
}

#[async_trait]
impl Objects for FakeObjects {
    async fn config_map(&self, _: &str, name: &str) -> Result<Arc<ConfigMap>> {
        let found = self.config_maps.lock().unwrap().get(name).cloned().map(Arc::new);
        found.ok_or_else(|| Error::NotFound(format!("configmap \"{name}\" not found")))
    }

    async fn secret(&self, _: &str, name: &str) -> Result<Arc<Secret>> {
        Err(Error::NotFound(format!("secret \"{name}\" not found")))
    }

    async fn token(&self, _: &str, account: &str, spec: TokenRequestSpec) -> Result<TokenRequest> {
        self.requested_audiences.lock().unwrap().push(spec.audiences);
        let status = TokenRequestStatus {
            token: Some(format!("token-of-{account}")),
            expiration_timestamp: Some(Time(Timestamp::now() + SignedDuration::from_hours(1))),
        };
        Ok(TokenRequest { status: Some(status), ..Default::default() })
    }
}

/// A Pod that mounts all its volumes.
fn pod(volumes: serde_json::Value) -> Pod {
    let names = volumes.as_array().unwrap().iter().map(|volume| volume["name"].as_str().unwrap());
    let mounts: Vec<_> = names.map(|name| serde_json::json!({"name": name, "mountPath": format!("/{name}")})).collect();
    serde_json::from_value(serde_json::json!({
        "metadata": {"name": "p", "namespace": "n", "uid": "u", "labels": {"a": "b"}},
        "spec": {"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": volumes},
    }))
    .unwrap()
}

struct Fixture {
    dir: tempfile::TempDir,
    fake: FakeObjects,
    credentials: Credentials,
}

impl Fixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), fake: FakeObjects::default(), credentials: Credentials::default() }
    }

    async fn set_up(&mut self, volumes: serde_json::Value) -> Result<Volumes> {
        let root = VolumeRoot::open(self.dir.path()).unwrap();
        set_up(&root, &pod(volumes), &DownwardValues::default(), &self.fake, &mut self.credentials).await
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        VolumeRoot::open(self.dir.path()).unwrap().tear_down("u").unwrap();
    }
}

#[tokio::test]
async fn config_map_updates_atomically() {
    let mut fixture = Fixture::new();
    let volume = serde_json::json!([{"name": "v", "configMap": {"name": "m", "items": [{"key": "a", "path": "x/y", "mode": 0o400}, {"key": "b", "path": "z"}]}}]);
    fixture.fake.put("m", serde_json::json!({"a": "1", "b": "2"}));
    let path = fixture.set_up(volume.clone()).await.unwrap()["v"].path.clone();
    assert_eq!(std::fs::read_to_string(path.join("x/y")).unwrap(), "1");
    assert_eq!(std::fs::metadata(path.join("x/y")).unwrap().mode() & 0o777, 0o400);
    let before = std::fs::read_link(path.join("..data")).unwrap();
    fixture.set_up(volume.clone()).await.unwrap();
    assert_eq!(std::fs::read_link(path.join("..data")).unwrap(), before, "unchanged contents must not be rewritten");
    fixture.fake.put("m", serde_json::json!({"a": "3", "b": "2"}));
    fixture.set_up(volume).await.unwrap();
    assert_eq!(std::fs::read_to_string(path.join("x/y")).unwrap(), "3");
    assert!(!path.join(before).exists(), "the old files must be removed");
}

#[tokio::test]
async fn a_git_repository_is_not_cloned() {
    let volumes = serde_json::json!([{"name": "v", "gitRepo": {"repository": "/var/lib/other"}}]);
    let error = Fixture::new().set_up(volumes).await.unwrap_err().to_string();
    assert!(error.contains("no volume plugin matched"), "{error}");
}

#[tokio::test]
async fn missing_sources_are_reported() {
    let mut fixture = Fixture::new();
    let error = fixture.set_up(serde_json::json!([{"name": "v", "configMap": {"name": "m"}}])).await.unwrap_err();
    assert_eq!(error.to_string(), "MountVolume.SetUp failed for volume \"v\" : configmap \"m\" not found");
    fixture.set_up(serde_json::json!([{"name": "v", "configMap": {"name": "m", "optional": true}}])).await.unwrap();
    fixture.fake.put("m", serde_json::json!({}));
    let with_items =
        serde_json::json!([{"name": "w", "configMap": {"name": "m", "items": [{"key": "k", "path": "p"}]}}]);
    let error = fixture.set_up(with_items).await.unwrap_err();
    assert_eq!(error.to_string(), "MountVolume.SetUp failed for volume \"w\" : references non-existent config key: k");
}

#[tokio::test]
async fn a_volume_that_no_container_mounts_is_skipped() {
    let fixture = Fixture::new();
    let mut pod = pod(serde_json::json!([{"name": "v", "configMap": {"name": "m"}}]));
    pod.spec.as_mut().unwrap().containers[0].volume_mounts = None;
    let mounted = set_up(
        &VolumeRoot::open(fixture.dir.path()).unwrap(),
        &pod,
        &DownwardValues::default(),
        &fixture.fake,
        &mut Credentials::default(),
    )
    .await;
    assert_eq!(mounted.unwrap(), Volumes::new());
}

#[tokio::test]
async fn rejects_paths_outside_the_volume() {
    let mut fixture = Fixture::new();
    fixture.fake.put("m", serde_json::json!({"a": "1"}));
    for path in ["../x", "/x", "..x", "a/../../x", ""] {
        let volume =
            serde_json::json!([{"name": "v", "configMap": {"name": "m", "items": [{"key": "a", "path": path}]}}]);
        assert!(fixture.set_up(volume).await.is_err(), "{path}");
    }
}

#[tokio::test]
async fn tokens_and_fields_are_projected_into_memory() {
    let mut fixture = Fixture::new();
    fixture.fake.put("kube-root-ca.crt", serde_json::json!({"ca.crt": "CA"}));
    let volume = serde_json::json!([{"name": "kube-api-access", "projected": {"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
    ]}}]);
    let path = fixture.set_up(volume).await.unwrap()["kube-api-access"].path.clone();
    let read = |name: &str| std::fs::read_to_string(path.join(name)).unwrap();
    assert_eq!(
        (read("token"), read("ca.crt"), read("namespace")),
        ("token-of-default".into(), "CA".into(), "n".into())
    );
    let stat = nix::sys::statfs::statfs(&path).unwrap();
    assert_eq!(stat.filesystem_type(), nix::sys::statfs::TMPFS_MAGIC);
}

#[tokio::test]
async fn a_token_is_requested_once_for_each_audience() {
    let mut fixture = Fixture::new();
    let token = |path: &str, audience: &str| serde_json::json!({"serviceAccountToken": {"path": path, "audience": audience, "expirationSeconds": 3607}});
    let volumes = serde_json::json!([
        {"name": "v", "projected": {"sources": [token("a", "one"), token("b", "two")]}},
        {"name": "w", "projected": {"sources": [token("c", "one")]}},
    ]);
    let mounted = fixture.set_up(volumes).await.unwrap();
    for (volume, file) in [("v", "a"), ("v", "b"), ("w", "c")] {
        assert_eq!(std::fs::read_to_string(mounted[volume].path.join(file)).unwrap(), "token-of-default");
    }
    assert_eq!(fixture.fake.requested_audiences.lock().unwrap().len(), 2, "one request per audience");
}

#[tokio::test]
async fn an_empty_dir_keeps_its_contents() {
    let mut fixture = Fixture::new();
    let volumes = serde_json::json!([{"name": "d", "emptyDir": {}}, {"name": "m", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]);
    let mounted = fixture.set_up(volumes.clone()).await.unwrap();
    for name in ["d", "m"] {
        assert_eq!(std::fs::metadata(&mounted[name].path).unwrap().mode() & 0o777, 0o777);
        std::fs::write(mounted[name].path.join("f"), "kept").unwrap();
    }
    fixture.set_up(volumes).await.unwrap();
    for name in ["d", "m"] {
        assert_eq!(std::fs::read_to_string(mounted[name].path.join("f")).unwrap(), "kept");
    }
}

#[tokio::test]
async fn a_sub_path_of_a_config_map_is_mounted() {
    let mut fixture = Fixture::new();
    fixture.fake.put("m", serde_json::json!({"a": "1", "b": "2"}));
    let volumes = serde_json::json!([{"name": "v", "configMap": {"name": "m", "items":
        [{"key": "a", "path": "a"}, {"key": "b", "path": "deep/b"}]}}]);
    let mut pod = pod(volumes.clone());
    let mount = |path: &str| serde_json::json!({"name": "v", "mountPath": format!("/{path}"), "subPath": path});
    pod.spec.as_mut().unwrap().containers[0].volume_mounts =
        Some(["a", "deep", "deep/b"].into_iter().map(|path| serde_json::from_value(mount(path)).unwrap()).collect());
    let root = VolumeRoot::open(fixture.dir.path()).unwrap();
    let mut read_mounts = async || {
        let mounted = fixture.set_up(volumes.clone()).await.unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let mounts = root.mounts(&pod, container, &mounted, &BTreeMap::new()).unwrap();
        let read = |n: usize, file: &str| std::fs::read_to_string(format!("{}{file}", mounts[n].host_path)).unwrap();
        let contents = [read(0, ""), read(1, "/b"), read(2, "")];
        fixture.fake.put("m", serde_json::json!({"a": "3", "b": "4"}));
        contents
    };
    assert_eq!(read_mounts().await, ["1", "2", "2"]);
    assert_eq!(read_mounts().await, ["3", "4", "4"], "at the container's next start");
}

#[tokio::test]
async fn a_retry_completes_a_partial_setup() {
    let mut fixture = Fixture::new();
    let volumes = serde_json::json!([{"name": "d", "emptyDir": {}}, {"name": "m", "emptyDir": {"medium": "Memory"}}]);
    let mut pod = pod(volumes);
    let root = VolumeRoot::open(fixture.dir.path()).unwrap();
    let downward_values = DownwardValues::default();
    for group in [-1, 4711] {
        pod.spec.as_mut().unwrap().security_context =
            Some(serde_json::from_value(serde_json::json!({"fsGroup": group})).unwrap());
        let outcome = set_up(&root, &pod, &downward_values, &fixture.fake, &mut fixture.credentials).await;
        let Ok(mounted) = outcome else { continue };
        for (name, mode) in [("d", 0o2777), ("m", 0o3777)] {
            let meta = std::fs::metadata(&mounted[name].path).unwrap();
            assert_eq!((meta.mode() & 0o7777, meta.gid()), (mode, 4711), "{name}");
        }
        return;
    }
    panic!("the volume was never set up");
}

#[test]
fn an_empty_dir_is_world_writable_from_creation() {
    use std::sync::atomic::{AtomicBool, Ordering};
    let (dir, done) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
    let path = dir.path().join("v");
    let (pod, source, downward_values) = (Pod::default(), EmptyDirVolumeSource::default(), DownwardValues::default());
    let observe = || std::fs::metadata(&path).map(|meta| meta.mode() & 0o7777);
    let seen = std::thread::scope(|scope| {
        let observer = scope.spawn(|| {
            let mut modes = std::collections::BTreeSet::new();
            while !done.load(Ordering::Relaxed) {
                modes.extend(observe());
            }
            modes
        });
        // On a busy machine, the observer may never run while the directory exists.
        let mut modes = std::collections::BTreeSet::new();
        for _ in 0..500 {
            empty_dir::set_up(&path, &pod, &source, &downward_values).unwrap();
            modes.extend(observe());
            std::fs::remove_dir(&path).unwrap();
        }
        done.store(true, Ordering::Relaxed);
        &modes | &observer.join().unwrap()
    });
    assert_eq!(seen, [0o777].into());
}

#[tokio::test]
async fn a_tmpfs_is_capped_at_the_pods_memory_limit() {
    let mut fixture = Fixture::new();
    let volumes_with_limit = |limit: serde_json::Value| serde_json::json!([{"name": "v", "emptyDir": {"medium": "Memory", "sizeLimit": limit}}]);
    let downward_values = DownwardValues { node_memory: 64 << 20, ..DownwardValues::default() };
    for (requested, pod_limit, expected_mib) in [
        (serde_json::Value::Null, None, 64),
        (serde_json::Value::Null, Some("32Mi"), 32),
        ("8Mi".into(), Some("32Mi"), 8),
        ("512Mi".into(), None, 64),
    ] {
        let mut pod = pod(volumes_with_limit(requested));
        if let Some(memory) = pod_limit {
            pod.spec.as_mut().unwrap().containers[0].resources =
                Some(serde_json::from_value(serde_json::json!({"limits": {"memory": memory}})).unwrap());
        }
        let root = VolumeRoot::open(fixture.dir.path()).unwrap();
        let mounted = set_up(&root, &pod, &downward_values, &fixture.fake, &mut fixture.credentials).await.unwrap();
        let stat = nix::sys::statvfs::statvfs(&mounted["v"].path).unwrap();
        assert_eq!(stat.blocks() * stat.fragment_size(), expected_mib << 20);
        root.tear_down("u").unwrap();
    }
}
