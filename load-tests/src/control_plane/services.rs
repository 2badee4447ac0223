//! Services with real endpoints. The Services are dealt out to the Deployments, and those of one Deployment divide its
//! Pods by a label, so that a Pod is an endpoint of at most one.
//!
//! One status patch per Pod stands in for the kubelet. It sets the phase, the IP address, the `Ready` condition and that
//! label, but no container statuses.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::{
    Size,
    workload::{self, NAMESPACE, REPLICAS_PER_DEPLOYMENT},
};
use crate::harness::client::Client;

/// The number of addresses in the API server's Service range, less a margin.
pub(super) const MAX_SERVICES: usize = 65_000;
/// The number of concurrent requests.
const CONCURRENCY: usize = 16;
/// The address of the first Pod. Nothing connects to it.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 1);

/// Reports every Pod as ready, creates the Services, and waits until their EndpointSlices are complete.
pub(super) async fn expose(client: &Client, size: Size) -> anyhow::Result<()> {
    let deployments = size.pods / REPLICAS_PER_DEPLOYMENT;
    mark_ready(client, deployments, size.services).await?;
    let path = format!("/api/v1/namespaces/{NAMESPACE}/services");
    let create = |number: usize| {
        let selector =
            json!({"app": format!("app-{}", number % deployments), "part": (number / deployments).to_string()});
        let spec = json!({"selector": selector, "ports": [{"port": 80, "targetPort": 8080}]});
        let service = json!({"metadata": {"name": format!("service-{number}")}, "spec": spec});
        client.send(Method::POST, &path, service.to_string().into())
    };
    stream::iter(0..size.services).map(create).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    let slices = format!("/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices");
    loop {
        let sizes = workload::list(client, &slices, |slice| slice["endpoints"].as_array().map(Vec::len)).await?;
        if sizes.iter().sum::<usize>() == deployments.min(size.services) * REPLICAS_PER_DEPLOYMENT {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn mark_ready(client: &Client, deployments: usize, services: usize) -> anyhow::Result<()> {
    let pods = &format!("/api/v1/namespaces/{NAMESPACE}/pods");
    // A list is sorted by name, so each Deployment's Pods are adjacent.
    let names = workload::list(client, pods, |pod| pod["metadata"]["name"].as_str().map(str::to_owned)).await?;
    let patch = |(index, name): (usize, String)| async move {
        let deployment: usize = name.split('-').nth(1).context("unexpected Pod name")?.parse()?;
        let part = index % REPLICAS_PER_DEPLOYMENT % services_of(deployment, deployments, services).max(1);
        let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + u32::try_from(index)?).to_string();
        let now = format!("{:.0}", Timestamp::now());
        let conditions =
            ["PodScheduled", "Ready"].map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": now}));
        let patch = json!({
            "metadata": {"labels": {"part": part.to_string()}},
            "status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": conditions},
        });
        client.send(Method::PATCH, &format!("{pods}/{name}/status"), patch.to_string().into()).await
    };
    stream::iter(names.into_iter().enumerate()).map(patch).buffer_unordered(CONCURRENCY).try_collect().await
}

/// The number of Services that select Pods of this Deployment.
fn services_of(deployment: usize, deployments: usize, services: usize) -> usize {
    services.saturating_sub(deployment).div_ceil(deployments)
}
