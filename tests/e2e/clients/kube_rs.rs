//! A kube-rs controller that follows its documentation: a derived CRD, a finalizer and server-side apply.
#![allow(clippy::print_stderr, reason = "a controller's errors explain a failed test")]

use std::{collections::BTreeMap, future::ready, sync::Arc, time::Duration};

use futures::StreamExt as _;
use k8s_openapi::{
    api::core::v1::ConfigMap, apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api, Client, CustomResource, CustomResourceExt as _, Resource as _, ResourceExt as _,
    api::{ObjectMeta, Patch, PatchParams},
    runtime::{
        controller::{Action, Controller},
        finalizer::{self, Event, finalizer},
        wait::{await_condition, conditions},
        watcher,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Runtime;
use trireme_testkit::{Cluster, Options};

use super::greetings;
use crate::support::{LONG_TIMEOUT, client};

/// Entries on the board have no owner, so garbage collection cannot remove them.
const FINALIZER: &str = "clients.trireme.test/board";

#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "clients.trireme.test", version = "v1", kind = "Greeting", namespaced, status = "GreetingStatus")]
struct GreetingSpec {
    #[schemars(length(min = 1))]
    text: String,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct GreetingStatus {
    observed_generation: Option<i64>,
}

#[test]
fn a_kube_rs_controller_reconciles() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    greetings::check_controller(&cluster, || start(&cluster))
}

/// Installs the CRD and runs its controller until the runtime is dropped.
fn start(cluster: &Cluster) -> anyhow::Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let client = runtime.block_on(client(cluster))?;
    runtime.block_on(install_crd(client.clone()))?;
    runtime.spawn(run_controller(client));
    Ok(runtime)
}

async fn install_crd(client: Client) -> anyhow::Result<()> {
    let crds: Api<CustomResourceDefinition> = Api::all(client);
    let name = Greeting::crd_name();
    crds.patch(name, &PatchParams::apply("greeter"), &Patch::Apply(Greeting::crd())).await?;
    let established = await_condition(crds, name, conditions::is_crd_established());
    tokio::time::timeout(LONG_TIMEOUT, established).await??;
    Ok(())
}

async fn run_controller(client: Client) {
    // One kind uses list and watch, the other a streaming list.
    Controller::new(Api::<Greeting>::all(client.clone()), watcher::Config::default())
        .owns(Api::<ConfigMap>::all(client.clone()), watcher::Config::default().streaming_lists())
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_secs(1)), Arc::new(client))
        .for_each(|result| {
            if let Err(error) = result {
                eprintln!("{error}");
            }
            ready(())
        })
        .await;
}

async fn reconcile(greeting: Arc<Greeting>, client: Arc<Client>) -> Result<Action, finalizer::Error<kube::Error>> {
    let namespace = greeting.namespace().unwrap_or_default();
    let greetings: Api<Greeting> = Api::namespaced(Client::clone(&client), &namespace);
    let config_maps: Api<ConfigMap> = Api::namespaced(Client::clone(&client), &namespace);
    finalizer(&greetings, FINALIZER, greeting, |event| async {
        match event {
            Event::Apply(greeting) => publish(&greeting, &greetings, &config_maps).await,
            Event::Cleanup(greeting) => apply_board_entry(&greeting, &config_maps, BTreeMap::new()).await,
        }
    })
    .await
}

async fn publish(
    greeting: &Greeting,
    greetings: &Api<Greeting>,
    config_maps: &Api<ConfigMap>,
) -> Result<Action, kube::Error> {
    let (name, text) = (greeting.name_any(), greeting.spec.text.clone());
    let metadata = ObjectMeta {
        name: Some(name.clone()),
        owner_references: greeting.controller_owner_ref(&()).map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };
    let data = Some(BTreeMap::from([("text".to_owned(), text.clone())]));
    let config_map = ConfigMap { metadata, data, ..ConfigMap::default() };
    config_maps.patch(&name, &PatchParams::apply("greeter").force(), &Patch::Apply(config_map)).await?;
    apply_board_entry(greeting, config_maps, BTreeMap::from([(name.clone(), text)])).await?;
    let status = json!({"status": {"observedGeneration": greeting.metadata.generation}});
    greetings.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await?;
    Ok(Action::await_change())
}

/// Applies a Greeting's board entry under its own field manager, so that fields it omits are removed.
async fn apply_board_entry(
    greeting: &Greeting,
    config_maps: &Api<ConfigMap>,
    entries: BTreeMap<String, String>,
) -> Result<Action, kube::Error> {
    let metadata = ObjectMeta { name: Some("board".to_owned()), ..ObjectMeta::default() };
    let board = ConfigMap { metadata, data: Some(entries), ..ConfigMap::default() };
    let manager = format!("greeting-{}", greeting.name_any());
    config_maps.patch("board", &PatchParams::apply(&manager).force(), &Patch::Apply(board)).await?;
    Ok(Action::await_change())
}
