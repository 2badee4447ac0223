//! Dynamic resource allocation with a mock driver, from a claim's template to the deletion of the claim.

use std::{
    env, fs,
    process::Command,
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, ensure};
use serde_json::json;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status, transport::Server};
use trireme_proto::{
    dra::{
        self as pb,
        dra_plugin_server::{DraPlugin, DraPluginServer},
    },
    pluginregistration::{
        InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse,
        registration_server::{Registration, RegistrationServer},
    },
};
use trireme_testkit::{Cluster, Options, installed, poll, trireme_binary};

use crate::host::hide_directory;
use crate::support::{LONG_TIMEOUT, wait_for_event, wait_for_ready_pods};

const DEVICES: &str = "
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu}, spec: {}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: gpus}
spec: {driver: gpu.example.com, nodeName: node-1, pool: {name: p, generation: 1, resourceSliceCount: 1}, devices: [{name: gpu-0}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gpu}
spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}}
";

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: user, labels: {app: user}}
spec:
  resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]
  containers:
    - {name: with, image: 'trireme.local/echo:1', resources: {claims: [{name: gpu}]}}
";

const RULE: &str = "
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: broken}
spec: {deviceSelector: {device: gpu-0}, taint: {key: example.com/broken, effect: NoExecute}}
";

/// Gives a container the file `/gpu` from the kubelet's directory. It unprepares only once it is allowed to.
#[derive(Clone, Default)]
struct Driver(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    prepared: Vec<String>,
    can_unprepare: bool,
    /// The socket of its service, if that is not the one on which it registers.
    endpoint: String,
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Registration for Driver {
    async fn get_info(&self, _: Request<InfoRequest>) -> Reply<PluginInfo> {
        let (name, supported_versions) = ("gpu.example.com".to_owned(), vec!["v1.DRAPlugin".to_owned()]);
        let endpoint = self.0.lock().unwrap().endpoint.clone();
        Ok(Response::new(PluginInfo { r#type: "DRAPlugin".into(), name, supported_versions, endpoint }))
    }

    async fn notify_registration_status(&self, _: Request<RegistrationStatus>) -> Reply<RegistrationStatusResponse> {
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl DraPlugin for Driver {
    async fn node_prepare_resources(
        &self,
        request: Request<pb::NodePrepareResourcesRequest>,
    ) -> Reply<pb::NodePrepareResourcesResponse> {
        let mount = json!({"hostPath": "/var/lib/kubelet/gpu", "containerPath": "/gpu", "options": ["bind"]});
        let devices = json!([{"name": "gpu-0", "containerEdits": {"mounts": [mount]}}]);
        let spec = json!({"cdiVersion": "0.5.0", "kind": "example.com/gpu", "devices": devices});
        fs::write("/run/cdi/gpu.json", spec.to_string())?;
        let devices = vec![pb::Device { cdi_device_ids: vec!["example.com/gpu=gpu-0".into()], ..Default::default() }];
        let uid = request.into_inner().claims.remove(0).uid;
        self.0.lock().unwrap().prepared.push(uid.clone());
        let claims = [(uid, pb::NodePrepareResourceResponse { devices, error: String::new() })].into();
        Ok(Response::new(pb::NodePrepareResourcesResponse { claims }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<pb::NodeUnprepareResourcesRequest>,
    ) -> Reply<pb::NodeUnprepareResourcesResponse> {
        let (uid, mut state) = (request.into_inner().claims.remove(0).uid, self.0.lock().unwrap());
        if !state.can_unprepare {
            return Err(Status::unavailable("the device is busy"));
        }
        state.prepared.retain(|prepared| *prepared != uid);
        let claims = [(uid, pb::NodeUnprepareResourceResponse::default())].into();
        Ok(Response::new(pb::NodeUnprepareResourcesResponse { claims }))
    }
}

/// The host's containerd may be too old for CDI.
fn options() -> anyhow::Result<Options> {
    let tools = ["containerd", "containerd-shim-runc-v2", "ctr"].map(|name| installed(&format!("tools/{name}-v2.4.2")));
    fs::metadata(&tools[0]).context("containerd 2 is missing; run `cargo xtask e2e`")?;
    let path = env::join_paths(tools.into_iter().chain(env::split_paths(&env::var("PATH")?)))?;
    Ok(Options::new("--no-console").env("PATH", &path.to_string_lossy()))
}

#[test]
fn a_claim_is_prepared_for_its_pod_and_unprepared_after_a_kubelet_restart() -> anyhow::Result<()> {
    hide_directory("/run/cdi")?;
    let (runtime, driver) = (tokio::runtime::Runtime::new()?, Driver::default());
    let cluster = Cluster::up(options()?)?;
    let kubectl = |args: &str| cluster.kubectl(args)?.ok();
    let root = cluster.state().join("nodes/1/kubelet");
    fs::write(root.join("gpu"), "gpu-0")?;
    cluster.apply(DEVICES)?;
    poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(POD))?;
    wait_for_event(&cluster, "user", "DRA driver gpu.example.com is not registered")?;

    let _context = runtime.enter();
    let connections = UnixListenerStream::new(UnixListener::bind(root.join("plugins_registry/gpu.sock"))?);
    let server = Server::builder().add_service(RegistrationServer::new(driver.clone()));
    runtime.spawn(server.add_service(DraPluginServer::new(driver.clone())).serve_with_incoming(connections));
    wait_for_ready_pods(&cluster, "app=user", 1)?;
    assert_eq!(kubectl("exec user -c with -- /echo cat /gpu")?, "gpu-0");
    let claim = kubectl("get resourceclaims -o jsonpath={.items[*].metadata.uid}")?;
    assert_eq!(driver.0.lock().unwrap().prepared, [claim]);
    poll::until("the trace is complete", LONG_TIMEOUT, || {
        let mut trace = Command::new(trireme_binary()?);
        let trace = trace.args(["trace", "pod/user", "--all", "--kubeconfig"]).arg(cluster.kubeconfig()).output()?;
        let text = String::from_utf8(trace.stdout)?;
        let steps = ["POST resourceclaims", "bind", "dra.NodePrepareResources", "cri.StartContainer"];
        ensure!(steps.iter().all(|step| text.contains(step)), "{text}");
        Ok(())
    })?;

    // The Pod keeps its phase, and so its device, until the driver has unprepared the claim.
    cluster.kill("kubelet-1")?;
    cluster.apply(RULE)?;
    kubectl("wait devicetaintrule/broken --for=condition=EvictionInProgress --timeout=120s")?;
    cluster.start()?;
    wait_for_event(&cluster, "user", "the device is busy")?;
    kubectl("wait pod/user --for=jsonpath={.status.containerStatuses[0].state.terminated} --timeout=120s")?;
    assert_eq!(kubectl("get pod user -o jsonpath={.status.phase}")?, "Running");
    driver.0.lock().unwrap().can_unprepare = true;
    kubectl("wait pod/user --for=delete --timeout=120s")?;
    assert_eq!(driver.0.lock().unwrap().prepared, [""; 0]);
    poll::until("the claim is deleted", LONG_TIMEOUT, || {
        ensure!(kubectl("get resourceclaims -o name")?.is_empty());
        Ok(())
    })
}

#[test]
fn a_driver_that_registers_and_never_responds_loses_its_slices() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let cluster = Cluster::up(Options::new("--no-console"))?;
    let root = cluster.state().join("nodes/1/kubelet");
    cluster.apply(DEVICES)?;

    let driver = Driver::default();
    driver.0.lock().unwrap().endpoint = root.join("missing.sock").display().to_string();
    let _context = runtime.enter();
    let connections = UnixListenerStream::new(UnixListener::bind(root.join("plugins_registry/gpu.sock"))?);
    runtime.spawn(Server::builder().add_service(RegistrationServer::new(driver)).serve_with_incoming(connections));

    poll::until("the slice is deleted", LONG_TIMEOUT, || {
        ensure!(cluster.kubectl("get resourceslices -o name")?.ok()?.is_empty());
        Ok(())
    })
}
