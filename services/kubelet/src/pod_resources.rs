//! The pod resources API, from which monitoring agents learn which container has which device.

use crate::devices::{Devices, Inventory, Record};
use crate::dra::{Claim, Claims, Device};
use crate::error::Result;
use crate::files::create_private_dir;
use crate::host::Host;
use crate::manager::{ListPods, Manager};
use crate::model::view;
use crate::unix_grpc;
use k8s_openapi::api::core::v1::Pod;
use tonic::{Request, Response, Status};
use trireme_proto::podresources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use trireme_proto::podresources::{self as pb};
use trireme_service::actor::Address;

type Reply<T> = Result<Response<T>, Status>;

struct Lister {
    devices: Devices,
    claims: Option<Claims>,
    pods: Address<Manager>,
}

/// Listens at `pod-resources/kubelet.sock`.
pub(crate) fn serve(host: &Host, pods: Address<Manager>) -> Result<impl Future<Output = ()> + use<>> {
    let directory = host.volumes.root_dir().join("pod-resources");
    create_private_dir(&directory)?;
    let (connections, service) = (
        unix_grpc::listen(&directory)?,
        PodResourcesListerServer::new(Lister { devices: host.devices.clone(), claims: host.claims.clone(), pods }),
    );
    Ok(async move {
        if let Err(error) = tonic::transport::Server::builder().serve_with_incoming(service, connections).await {
            tracing::error!(%error, "the pod resources API failed");
        }
    })
}

impl Lister {
    async fn active_pods(&self) -> Result<Vec<pb::PodResources>, Status> {
        let pods = self
            .pods
            .send(ListPods)
            .await
            .ok()
            .flatten()
            .ok_or_else(|| Status::unavailable("the kubelet is starting"))?;
        let records = self.devices.records().await.map_err(|error| Status::internal(error.to_string()))?;
        let inventory = self.devices.inventory.borrow();
        Ok(pods
            .iter()
            .filter(|pod| pod.is_active())
            .map(|pod| describe(&pod.pod, &records, &inventory, self.claims.as_ref()))
            .collect())
    }
}

/// Covers the containers that keep running: sidecars, but no other init containers.
fn describe(pod: &Pod, records: &[Record], inventory: &Inventory, claims: Option<&Claims>) -> pb::PodResources {
    let sidecars =
        view::spec(pod).init_containers.iter().flatten().filter(|it| it.restart_policy.as_deref() == Some("Always"));
    let containers = sidecars.chain(&view::spec(pod).containers).map(|container| {
        let own =
            records.iter().filter(|record| record.pod_uid == view::uid(pod) && record.container == container.name);
        let devices = own.flat_map(|record| record.devices.iter().map(|id| device(inventory, &record.resource, id)));
        // A container has no devices from its claims until all of them are prepared.
        let claims = claims.and_then(|claims| claims.of_container(pod, container).ok()).unwrap_or_default();
        let dynamic_resources = claims.into_iter().map(dynamic_resource).collect();
        pb::ContainerResources { name: container.name.clone(), devices: devices.collect(), dynamic_resources }
    });
    pb::PodResources {
        name: view::name(pod).into(),
        namespace: view::namespace(pod).into(),
        containers: containers.collect(),
    }
}

fn dynamic_resource(claim: Claim) -> pb::DynamicResource {
    let resources = claim.drivers.into_iter().flat_map(|(driver, devices)| {
        devices.into_iter().flatten().map(move |Device { pool, name, share_id, cdi_ids, .. }| pb::ClaimResource {
            cdi_devices: cdi_ids.into_iter().map(|name| pb::CdiDevice { name }).collect(),
            driver_name: driver.clone(),
            pool_name: pool,
            device_name: name,
            share_id,
        })
    });
    pb::DynamicResource {
        claim_name: claim.name,
        claim_namespace: claim.namespace,
        claim_resources: resources.collect(),
    }
}

fn device(inventory: &Inventory, resource: &str, id: &str) -> pb::ContainerDevices {
    let topology = inventory.get(resource).and_then(|resource| resource.devices.get(id)?.topology.as_ref());
    let topology = topology
        .map(|it| pb::TopologyInfo { nodes: it.nodes.iter().map(|node| pb::NumaNode { id: node.id }).collect() });
    pb::ContainerDevices { resource_name: resource.to_owned(), device_ids: vec![id.to_owned()], topology }
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<pb::ListPodResourcesRequest>) -> Reply<pb::ListPodResourcesResponse> {
        Ok(Response::new(pb::ListPodResourcesResponse { pod_resources: self.active_pods().await? }))
    }

    async fn get(&self, request: Request<pb::GetPodResourcesRequest>) -> Reply<pb::GetPodResourcesResponse> {
        let pb::GetPodResourcesRequest { pod_name: name, pod_namespace: namespace } = request.into_inner();
        let pod = self.active_pods().await?.into_iter().find(|pod| pod.name == name && pod.namespace == namespace);
        let pod = pod.ok_or_else(|| Status::not_found(format!("pod {name} in namespace {namespace} not found")))?;
        Ok(Response::new(pb::GetPodResourcesResponse { pod_resources: Some(pod) }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<pb::AllocatableResourcesRequest>,
    ) -> Reply<pb::AllocatableResourcesResponse> {
        let inventory = &*self.devices.inventory.borrow();
        let devices =
            inventory.iter().flat_map(|(name, resource)| resource.healthy().map(|id| device(inventory, name, id)));
        Ok(Response::new(pb::AllocatableResourcesResponse { devices: devices.collect() }))
    }
}
