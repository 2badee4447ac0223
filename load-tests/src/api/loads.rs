//! The request loads.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;
use serde_json::json;
use trireme_testkit::poll;

use super::objects;
use crate::harness::client::Client;

/// The duration of a trial: one run of one load against one server.
const TRIAL_DURATION: Duration = Duration::from_secs(2);
/// The range of request numbers of each trial, which keeps them unique across trials.
const REQUESTS_PER_TRIAL: usize = 1_000_000;
/// The number of objects of each resource that are read and patched.
const FEW: usize = 500;
/// The objects that exist throughout: their resource, namespace and number.
const SEEDS: [(Resource, &str, usize); 4] =
    [(PODS, "few", FEW), (PODS, "many", 5000), (PODS, "watched", 1), (DATABASES, "few", FEW)];
/// The namespace of the objects that a trial creates.
const CREATED: &str = "created";

/// The Pod that is watched.
pub(super) const WATCHED_POD: &str = "/api/v1/namespaces/watched/pods/object-0";
/// The Pod list of its namespace, which has no other Pods.
pub(super) const WATCHED_LIST: &str = "/api/v1/namespaces/watched/pods";

const PODS: Resource = Resource { api: "/api/v1", plural: "pods", object: objects::pod };
const DATABASES: Resource = Resource { api: "/apis/example.com/v1", plural: "databases", object: objects::database };

/// All loads.
pub(super) const LOADS: [Load; 11] = [
    Load { name: "get Pod", clients: 8, resource: PODS, verb: Verb::Get },
    Load { name: "list 500 Pods", clients: 4, resource: PODS, verb: Verb::List("few") },
    Load { name: "list 5,000 Pods", clients: 2, resource: PODS, verb: Verb::List("many") },
    Load { name: "create Pod", clients: 8, resource: PODS, verb: Verb::Create },
    Load { name: "create Pod with generateName", clients: 8, resource: PODS, verb: Verb::Generate },
    Load { name: "patch Pod", clients: 8, resource: PODS, verb: Verb::Patch },
    Load { name: "apply Pod", clients: 8, resource: PODS, verb: Verb::Apply },
    Load { name: "get custom resource", clients: 8, resource: DATABASES, verb: Verb::Get },
    Load { name: "create custom resource", clients: 8, resource: DATABASES, verb: Verb::Create },
    Load { name: "patch custom resource", clients: 8, resource: DATABASES, verb: Verb::Patch },
    Load { name: "apply custom resource", clients: 8, resource: DATABASES, verb: Verb::Apply },
];

/// Clients that repeat one request, each waiting for its response.
pub(super) struct Load {
    pub(super) name: &'static str,
    clients: usize,
    resource: Resource,
    verb: Verb,
}

#[derive(Clone, Copy)]
struct Resource {
    api: &'static str,
    plural: &'static str,
    /// Builds an object from its name and the value of an annotation.
    object: fn(&str, usize) -> Bytes,
}

enum Verb {
    Get,
    /// Lists this namespace.
    List(&'static str),
    Create,
    /// Creates the same Pod again and again, as a ReplicaSet does.
    Generate,
    /// Changes an annotation with a merge patch.
    Patch,
    /// Applies the whole object, with one annotation changed.
    Apply,
}

impl Resource {
    fn path(&self, namespace: &str) -> String {
        format!("{}/namespaces/{namespace}/{}", self.api, self.plural)
    }
}

impl Load {
    /// Runs one trial. Returns the number of completed requests and the elapsed seconds.
    pub(super) async fn run(&self, clients: &[Client], trial: usize) -> anyhow::Result<(f64, f64)> {
        let started = Instant::now();
        let requests = clients.iter().take(self.clients).enumerate().map(|(client, connection)| async move {
            let mut completed = 0;
            while started.elapsed() < TRIAL_DURATION {
                self.send(connection, client, trial * REQUESTS_PER_TRIAL + completed).await?;
                completed += 1;
            }
            anyhow::Ok(completed)
        });
        let completed: usize = try_join_all(requests).await?.into_iter().sum();
        Ok((completed as f64, started.elapsed().as_secs_f64()))
    }

    /// Sends a client's request with this number.
    async fn send(&self, connection: &Client, client: usize, number: usize) -> anyhow::Result<()> {
        let resource = &self.resource;
        let existing = |index: usize| format!("{}/object-{index}", resource.path("few"));
        match self.verb {
            Verb::Get => connection.send(Method::GET, &existing(number % FEW), Bytes::new()).await,
            Verb::List(namespace) => connection.send(Method::GET, &resource.path(namespace), Bytes::new()).await,
            Verb::Create => {
                let object = (resource.object)(&format!("object-{client}-{number}"), 0);
                connection.send(Method::POST, &resource.path(CREATED), object).await
            }
            Verb::Generate => connection.send(Method::POST, &resource.path(CREATED), objects::replica()).await,
            Verb::Patch => connection.send(Method::PATCH, &existing(client), objects::merge_patch(number)).await,
            Verb::Apply => {
                let name = format!("object-{client}");
                connection.apply(&format!("{}/{name}", resource.path(CREATED)), (resource.object)(&name, number)).await
            }
        }
    }

    /// Deletes the objects that a trial created.
    pub(super) async fn clear(&self, client: &Client) -> anyhow::Result<()> {
        client.send(Method::DELETE, &self.resource.path(CREATED), Bytes::new()).await
    }
}

/// Creates the objects that the loads work on.
pub(super) async fn seed(clients: &[Client]) -> anyhow::Result<()> {
    let first = clients.first().context("no client")?;
    for namespace in ["few", "many", "watched", CREATED] {
        let object = json!({"metadata": {"name": namespace}}).to_string();
        first.send(Method::POST, "/api/v1/namespaces", object.into()).await?;
        // No controller creates the default ServiceAccount here, and Pods are rejected without it.
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        let object = json!({"metadata": {"name": "default"}}).to_string();
        first.send(Method::POST, &accounts, object.into()).await?;
    }
    first.send(Method::POST, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", objects::definition()).await?;
    let list = || async { first.get(&DATABASES.path("few")).await.ok() };
    poll::until_some("the custom resource is served", poll::TIMEOUT, list).await?;
    for (resource, namespace, count) in SEEDS {
        let path = &resource.path(namespace);
        let creations = clients.iter().enumerate().map(|(client, connection)| async move {
            for number in (client..count).step_by(clients.len()) {
                connection.send(Method::POST, path, (resource.object)(&format!("object-{number}"), 0)).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(creations).await?;
    }
    Ok(())
}
