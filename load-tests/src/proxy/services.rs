//! The Services of the benchmark, and their endpoints.

use std::{net::Ipv4Addr, ops::Range};

use http::Method;
use serde_json::{Value, json};

use super::node::{self, ENDPOINT_PORT};
use crate::harness::client::Client;

pub(super) const PORT: u16 = 80;
/// The endpoints that each Service has at first, and again after all changes.
const INITIAL_ENDPOINTS: [u8; 2] = [0, 1];
/// Each change, and the endpoints after it. The last endpoint is the newest.
pub(super) const CHANGES: [(&str, &[u8]); 5] = [
    ("one added", &[0, 1, 2]),
    ("one replaced", &[0, 1, 3]),
    ("one removed", &INITIAL_ENDPOINTS),
    ("all removed", &[]),
    ("first added", &INITIAL_ENDPOINTS),
];
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// A Service, by its number.
#[derive(Clone, Copy)]
pub(super) struct Service(pub(super) u16);

impl Service {
    pub(super) fn cluster_ip(self) -> Ipv4Addr {
        let [high, low] = self.0.to_be_bytes();
        Ipv4Addr::new(10, 96, high + 1, low)
    }

    pub(super) fn endpoint_ip(self, endpoint: u8) -> Ipv4Addr {
        let [high, low] = self.0.to_be_bytes();
        Ipv4Addr::new(10, 128 + endpoint, high + 1, low)
    }

    pub(super) async fn set_endpoints(self, client: &Client, endpoints: &[u8]) -> anyhow::Result<()> {
        let patch = json!({"endpoints": self.endpoints(endpoints)});
        client.send(Method::PATCH, &format!("{SLICES}/{}", self.name()), patch.to_string().into()).await
    }

    async fn create(self, client: &Client) -> anyhow::Result<()> {
        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": self.name()},
            "spec": {"clusterIP": self.cluster_ip(), "ports": [{"port": PORT}]},
        });
        client.send(Method::POST, "/api/v1/namespaces/default/services", service.to_string().into()).await?;
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": self.name(), "labels": {"kubernetes.io/service-name": self.name()}},
            "addressType": "IPv4",
            "ports": [{"name": "", "port": ENDPOINT_PORT}],
            "endpoints": self.endpoints(&INITIAL_ENDPOINTS),
        });
        client.send(Method::POST, SLICES, slice.to_string().into()).await
    }

    fn name(self) -> String {
        format!("service-{}", self.0)
    }

    fn endpoints(self, endpoints: &[u8]) -> Vec<Value> {
        let endpoint = |number: &u8| json!({"addresses": [self.endpoint_ip(*number)], "conditions": {"ready": true}});
        endpoints.iter().map(endpoint).collect()
    }
}

/// Creates the Services with these numbers.
pub(super) async fn create(clients: &[Client], numbers: Range<u16>) -> anyhow::Result<()> {
    let tasks = clients.iter().enumerate().map(async |(index, client)| {
        for number in numbers.clone().skip(index).step_by(clients.len()) {
            Service(number).create(client).await?;
        }
        anyhow::Ok(())
    });
    futures::future::try_join_all(tasks).await.map(drop)
}

pub(super) async fn create_node(client: &Client) -> anyhow::Result<()> {
    let node = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": node::NAME},
        "status": {"addresses": [{"type": "InternalIP", "address": node::ADDRESS}]},
    });
    client.send(Method::POST, "/api/v1/nodes", node.to_string().into()).await
}
