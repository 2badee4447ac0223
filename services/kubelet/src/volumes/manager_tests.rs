//! The volume manager, with real directories and a fake API server.

use super::{Dependencies, VolumeManager, VolumeRoot, Volumes};
use crate::api::{Events, Objects};
use crate::error::{Error, Result};
use crate::model::view;
use async_trait::async_trait;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
struct FakeApi {
    objects: Mutex<HashMap<String, Value>>,
    events: Mutex<Vec<String>>,
    notified: Mutex<Vec<String>>,
}

impl FakeApi {
    fn get<T: serde::de::DeserializeOwned>(&self, kind: &str, name: &str) -> Result<T> {
        let found = self.objects.lock().get(&format!("{kind}/{name}")).cloned();
        let found = found.ok_or_else(|| Error::NotFound(format!("{kind} \"{name}\" not found")))?;
        Ok(serde_json::from_value(found).unwrap())
    }
}

#[async_trait]
impl Objects for FakeApi {
    async fn config_map(&self, _: &str, name: &str) -> Result<Arc<ConfigMap>> {
        self.get("configmap", name)
    }

    /// Never responds.
    async fn secret(&self, _: &str, _: &str) -> Result<Arc<Secret>> {
        std::future::pending().await
    }

    async fn token(&self, _: &str, account: &str, _: TokenRequestSpec) -> Result<TokenRequest> {
        self.get("token", account)
    }

    async fn claim(&self, _: &str, name: &str) -> Result<PersistentVolumeClaim> {
        self.get("pvc", name)
    }

    async fn persistent_volume(&self, name: &str) -> Result<PersistentVolume> {
        self.get("pv", name)
    }

    async fn node(&self) -> Result<Node> {
        Ok(serde_json::from_value(json!({"metadata": {"name": "n1", "labels": {"zone": "a"}}})).unwrap())
    }
}

impl Events for FakeApi {
    fn pod(&self, _: &Pod, _: Option<&str>, warning: bool, reason: &'static str, message: String) {
        assert_eq!((warning, reason), (true, "FailedMount"));
        self.events.lock().push(message);
    }

    fn node(&self, _: bool, _: &'static str, _: String) {}
}

struct Fixture {
    dir: tempfile::TempDir,
    api: Arc<FakeApi>,
}

impl Fixture {
    fn new() -> Self {
        let fixture = Self { dir: tempfile::tempdir().unwrap(), api: Arc::default() };
        fs::create_dir_all(fixture.path("local-path/data")).unwrap();
        fs::write(fixture.path("local-path/data/rows"), "precious").unwrap();
        fixture
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.dir.path().join(relative)
    }

    fn root(&self) -> VolumeRoot {
        VolumeRoot::open(&self.path("kubelet")).unwrap()
    }

    fn start_with(&self, local_path_dir: Option<PathBuf>) -> VolumeManager {
        let api = self.api.clone();
        VolumeManager::start(Dependencies {
            root: self.root(),
            local_path_dir,
            csi: None,
            downward_values: Default::default(),
            objects: self.api.clone(),
            events: self.api.clone(),
            on_mounted: Arc::new(move |uid| api.notified.lock().push(uid.to_owned())),
        })
    }

    fn start(&self) -> VolumeManager {
        self.start_with(Some(self.path("local-path")))
    }

    fn put(&self, key: &str, object: Value) {
        self.api.objects.lock().insert(key.to_owned(), object);
    }

    /// Binds the claim to a PersistentVolume `pv` with this spec.
    fn bind(&self, claim: &str, mut spec: Value) {
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "owner", "controller": true});
        let metadata = json!({"uid": "claim-uid", "ownerReferences": [owner]});
        let bound = json!({"metadata": metadata, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
        self.put(&format!("pvc/{claim}"), bound);
        if spec["claimRef"].is_null() {
            spec["claimRef"] = json!({"uid": "claim-uid"});
        }
        self.put("pv/pv", json!({"metadata": {"name": "pv"}, "spec": spec}));
    }

    /// Waits for a `FailedMount` event that ends with `message`.
    async fn wait_for_event(&self, message: &str) {
        eventually(message, || self.api.events.lock().iter().any(|event| event.ends_with(message))).await;
    }

    fn mounts(&self, pod: &Pod, volumes: &Volumes) -> Result<Vec<PathBuf>> {
        let mounts = self.root().mounts(pod, &view::spec(pod).containers[0], volumes, &Default::default())?;
        Ok(mounts.into_iter().map(|mount| mount.host_path.into()).collect())
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = super::mountinfo::unmount_below(self.dir.path());
    }
}

async fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), poll).await.unwrap_or_else(|_| panic!("timed out: {description}"));
}

/// Waits until all the Pod's volumes are usable.
async fn mount(manager: &VolumeManager, pod: &Arc<Pod>) -> Volumes {
    for _ in 0..100 {
        match manager.require_all(pod).await {
            Ok(volumes) => return volumes,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
    manager.require_all(pod).await.unwrap()
}

/// A Pod that mounts each volume at `/<name>`, unless `spec` has containers.
fn pod(uid: &str, mut spec: Value) -> Arc<Pod> {
    if spec["containers"].is_null() {
        let names = spec["volumes"].as_array().unwrap().iter().map(|volume| volume["name"].as_str().unwrap());
        let mounts: Vec<_> = names.map(|name| json!({"name": name, "mountPath": format!("/{name}")})).collect();
        spec["containers"] = json!([{"name": "c", "volumeMounts": mounts}]);
    }
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": uid}, "spec": spec})).unwrap()
}

fn pod_with_claim(uid: &str, security_context: Value) -> Arc<Pod> {
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
    pod(uid, json!({"volumes": volumes, "securityContext": security_context}))
}

fn local_path(handle: &str) -> Value {
    json!({"csi": {"driver": "local-path.trireme.io", "volumeHandle": handle}})
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

#[tokio::test]
async fn volumes_converge_after_a_panic() {
    let fixture = Fixture::new();
    let manager = fixture.start();
    let pod = pod("u", json!({"volumes": [{"name": "scratch", "emptyDir": {}}]}));
    let scratch = fixture.mounts(&pod, &mount(&manager, &pod).await).unwrap().remove(0);
    fs::write(scratch.join("data"), "rows").unwrap();

    manager.inject_panic().await;
    assert_eq!(fixture.mounts(&pod, &mount(&manager, &pod).await).unwrap(), [scratch.as_path()]);
    assert_eq!(read(scratch.join("data")), "rows");

    // A Pod that the new actor has never seen is still cleaned up.
    manager.inject_panic().await;
    manager.tear_down("u").await.unwrap();
    assert!(!scratch.exists());
}

#[tokio::test]
async fn volumes_succeed_or_fail_independently() {
    let fixture = Fixture::new();
    let manager = fixture.start();
    let volumes = json!([
        {"name": "hangs", "secret": {"secretName": "s"}},
        {"name": "late", "configMap": {"name": "m"}},
        {"name": "works", "emptyDir": {}},
    ]);
    let pod = pod("u", json!({"volumes": volumes}));
    manager.refresh(&pod).await.unwrap();
    fixture.wait_for_event("MountVolume.SetUp failed for volume \"late\" : configmap \"m\" not found").await;

    let empty_dir_mounted = async {
        while !manager.mounted().await.unwrap()["u"].contains_key("works") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), empty_dir_mounted).await.unwrap();

    // The retry needs no further request, and notifies the worker.
    fixture.api.notified.lock().clear();
    fixture.put("configmap/m", json!({"data": {"a": "1"}}));
    eventually("the retry", || fixture.api.notified.lock().len() == 1).await;
    assert_eq!(manager.require_all(&pod).await.unwrap_err().to_string(), "unmounted volumes=[hangs]");

    manager.tear_down("u").await.unwrap();
    assert!(!fixture.root().pod_dir("u").exists() && manager.mounted().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_volume_outlives_its_config_map_and_the_kubelet() {
    let fixture = Fixture::new();
    let pod = pod("u", json!({"volumes": [{"name": "v", "configMap": {"name": "m"}}]}));
    fixture.put("configmap/m", json!({"data": {"a": "old"}}));
    let manager = fixture.start();
    let path = mount(&manager, &pod).await["v"].path.clone();
    assert!(
        path.ends_with("pods/u/volumes/kubernetes.io~configmap/v"),
        "the on-disk layout must match earlier releases"
    );
    fixture.api.objects.lock().clear();
    for manager in [manager, fixture.start()] {
        assert_eq!(read(manager.require_all(&pod).await.unwrap()["v"].path.join("a")), "old");
    }
    fixture.wait_for_event("configmap \"m\" not found").await;
}

#[tokio::test]
async fn nested_mount_points_are_created_and_survive_updates() {
    let fixture = Fixture::new();
    let mounts = json!([
        {"name": "outer", "mountPath": "/etc/app/"},
        {"name": "inner", "mountPath": "/etc/app/conf.d/more"},
        {"name": "inner", "mountPath": "/etc/app/conf.d/more/deeper"},
        {"name": "inner", "mountPath": "/etc/app/one.ini", "subPath": "a"},
        {"name": "inner", "mountPath": "/etc/app/../../escape"},
        {"name": "inner", "mountPath": "/etc/application"},
    ]);
    let volumes = json!([{"name": "outer", "configMap": {"name": "m"}}, {"name": "inner", "configMap": {"name": "m"}}]);
    let pod = pod("u", json!({"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": volumes}));
    fixture.put("configmap/m", json!({"data": {"a": "1", "dropped": ""}}));
    let manager = fixture.start();
    let outer = fixture.mounts(&pod, &mount(&manager, &pod).await).unwrap().remove(0);

    fixture.put("configmap/m", json!({"data": {"a": "2"}}));
    manager.refresh(&pod).await.unwrap();
    eventually("the update", || !outer.join("dropped").is_symlink()).await;
    let names = fs::read_dir(&outer).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| !name.starts_with("..")).collect();
    names.sort();
    assert_eq!(names, ["a", "conf.d", "one.ini"]);
    assert!(outer.join("one.ini").is_file() && outer.join("conf.d/more").is_dir());
    assert!(!outer.join("conf.d/more/deeper").exists() && outer.join("../inner/deeper").is_dir());
    manager.tear_down("u").await.unwrap();
}

#[tokio::test]
async fn teardown_leaves_the_data_of_every_persistent_volume_type() {
    let fixture = Fixture::new();
    let (manager, data) = (fixture.start(), fixture.path("local-path/data"));
    let mounts = json!([{"name": "v", "mountPath": "/all"}, {"name": "v", "mountPath": "/sub", "subPath": "sub"}]);
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
    let pod = pod("u", json!({"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": volumes}));
    for source in [local_path("data"), json!({"local": {"path": data}}), json!({"hostPath": {"path": data}})] {
        fixture.bind("c", source.clone());
        let paths = fixture.mounts(&pod, &mount(&manager, &pod).await).unwrap();
        assert_eq!(read(paths[0].join("rows")), "precious");
        fs::write(paths[1].join("written"), source.to_string()).unwrap();
        manager.tear_down("u").await.unwrap();
        assert_eq!((read(data.join("rows")), read(data.join("sub/written"))), ("precious".into(), source.to_string()));
    }
}

#[tokio::test]
async fn a_missing_directory_is_never_recreated() {
    let fixture = Fixture::new();
    let (pod, data) = (pod_with_claim("u", Value::Null), fixture.path("local-path/data"));
    fixture.bind("c", local_path("data"));
    let volumes = mount(&fixture.start(), &pod).await;
    fs::remove_dir_all(&data).unwrap();
    assert!(fixture.mounts(&pod, &volumes).unwrap_err().to_string().ends_with("does not exist"));
    let restarted = fixture.start();
    restarted.require_all(&pod).await.unwrap_err();
    fixture.wait_for_event(&format!("MountVolume.SetUp failed for volume \"pv\" : path {data:?} does not exist")).await;
    assert!(!data.exists());
}

#[tokio::test]
async fn a_recovered_volume_follows_the_local_path_directory() {
    let fixture = Fixture::new();
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c", "readOnly": true}}]);
    let pod = pod("u", json!({"volumes": volumes}));
    fixture.bind("c", local_path("data"));
    mount(&fixture.start(), &pod).await;
    fixture.api.objects.lock().clear();
    fs::rename(fixture.path("local-path"), fixture.path("moved")).unwrap();
    let volume = fixture.start_with(Some(fixture.path("moved"))).require_all(&pod).await.unwrap().remove("v").unwrap();
    assert_eq!((read(volume.path.join("rows")), volume.read_only), ("precious".into(), true));
}

#[tokio::test]
async fn fs_group_is_applied_by_the_first_user_according_to_its_policy() {
    let fixture = Fixture::new();
    let rows = fixture.path("local-path/data/rows");
    let group = || fs::metadata(&rows).unwrap().gid();
    let pod_with_fs_group = |uid| pod_with_claim(uid, json!({"fsGroup": 4711}));
    fixture.bind("c", local_path("data"));
    mount(&fixture.start(), &pod_with_fs_group("first")).await;
    assert_eq!((group(), fs::metadata(&rows).unwrap().mode() & 0o660), (4711, 0o660));
    assert_eq!(fs::metadata(rows.parent().unwrap()).unwrap().mode() & 0o2770, 0o2770);

    std::os::unix::fs::chown(&rows, None, Some(1)).unwrap();
    let manager = fixture.start();
    mount(&manager, &pod_with_fs_group("second")).await;
    mount(&manager, &pod_with_fs_group("first")).await;
    assert_eq!(group(), 1, "neither a second user nor a restart changes a volume in use");

    manager.tear_down("first").await.unwrap();
    manager.tear_down("second").await.unwrap();
    mount(&manager, &pod_with_claim("third", json!({"fsGroup": 4711, "fsGroupChangePolicy": "OnRootMismatch"}))).await;
    assert_eq!(group(), 1);
    manager.tear_down("third").await.unwrap();
    mount(&manager, &pod_with_fs_group("fourth")).await;
    assert_eq!(group(), 4711);
}

#[tokio::test]
async fn an_ephemeral_volume_needs_a_claim_that_its_pod_owns() {
    let fixture = Fixture::new();
    let manager = fixture.start();
    let spec = json!({"volumes": [{"name": "v", "ephemeral": {}}]});
    fixture.bind("p-v", local_path("data"));
    assert_eq!(read(mount(&manager, &pod("owner", spec.clone())).await["v"].path.join("rows")), "precious");
    manager.require_all(&pod("stranger", spec)).await.unwrap_err();
    fixture.wait_for_event("PVC n/p-v was not created for pod n/p (pod is not owner)").await;
}

#[tokio::test]
async fn an_unusable_persistent_volume_is_reported() {
    let spec_with = |field: &str, value: Value| {
        let mut spec = local_path("data");
        spec[field] = value;
        spec
    };
    let zone_b = json!([{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["b"]}]}]);
    for (spec, message) in [
        (local_path("../data"), "invalid volumeHandle \"../data\": must be a single path component"),
        (local_path(".."), "invalid volumeHandle \"..\": must be a single path component"),
        (json!({"csi": {"driver": "ebs", "volumeHandle": "x"}}), "the CSI driver ebs is not supported"),
        (json!({"nfs": {"server": "s", "path": "/"}}), "the volume type nfs is not supported"),
        (
            spec_with("mountOptions", json!(["noatime"])),
            "mount options are not supported for this volume type: noatime",
        ),
        (spec_with("volumeMode", json!("Block")), "volume v has volumeMode Block, but is specified in volumeMounts"),
        (spec_with("claimRef", json!({"uid": "other"})), "UID other does not point to claim.UID claim-uid"),
        (
            spec_with("nodeAffinity", json!({"required": {"nodeSelectorTerms": zone_b}})),
            "MountVolume.NodeAffinity check failed for volume \"pv\" : no matching NodeSelectorTerms",
        ),
    ] {
        let fixture = Fixture::new();
        fixture.bind("c", spec);
        let manager = fixture.start();
        manager.require_all(&pod_with_claim("u", Value::Null)).await.unwrap_err();
        fixture.wait_for_event(message).await;
    }
}

#[tokio::test]
async fn unbound_claims_block_devices_and_a_disabled_driver_are_reported() {
    let fixture = Fixture::new();
    let manager = fixture.start_with(None);
    fixture.put("pvc/c", json!({"status": {"phase": "Pending"}}));
    manager.refresh(&pod_with_claim("u", Value::Null)).await.unwrap();
    fixture.wait_for_event("failed to process volumes=[v]: error processing PVC n/c: PVC is not bound").await;

    fixture.bind("c", local_path("data"));
    fixture.wait_for_event("the kubelet has no --local-path-dir").await;

    fixture.bind("c", json!({"local": {"path": "/dev/null"}, "volumeMode": "Block"}));
    let containers = json!([{"name": "c", "volumeDevices": [{"name": "v", "devicePath": "/dev/v"}]}]);
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
    manager.require_all(&pod("block", json!({"containers": containers, "volumes": volumes}))).await.unwrap_err();
    fixture.wait_for_event(r#"path "/dev/null" is not a block device"#).await;
}
