//! A controller that keeps a ConfigMap for each Document, with a finalizer, a status and Events.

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
        events::{Event, EventType, Recorder},
        finalizer::{self, finalizer},
        wait::{await_condition, conditions},
        watcher,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

const MANAGER: &str = "documents";
const FINALIZER: &str = "programs.trireme.test/documents";

#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "programs.trireme.test", version = "v1", kind = "Document", namespaced, status = "DocumentStatus")]
struct DocumentSpec {
    #[schemars(length(min = 1))]
    content: String,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct DocumentStatus {
    observed_generation: Option<i64>,
}

struct Context {
    client: Client,
    recorder: Recorder,
}

/// Installs the CRD, and reconciles the Documents of the Pod's namespace until the Pod is stopped.
pub(crate) async fn run() -> anyhow::Result<()> {
    let client = Client::try_default().await?;
    let crds: Api<CustomResourceDefinition> = Api::all(client.clone());
    crds.patch(Document::crd_name(), &PatchParams::apply(MANAGER), &Patch::Apply(Document::crd())).await?;
    await_condition(crds, Document::crd_name(), conditions::is_crd_established()).await?;

    let context = Context { client: client.clone(), recorder: Recorder::new(client.clone(), MANAGER.into()) };
    Controller::new(Api::<Document>::default_namespaced(client.clone()), watcher::Config::default().any_semantic())
        .owns(Api::<ConfigMap>::default_namespaced(client), watcher::Config::default())
        .shutdown_on_signal()
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_secs(1)), Arc::new(context))
        .for_each(|result| {
            if let Err(error) = result {
                eprintln!("failed to reconcile: {error:?}");
            }
            ready(())
        })
        .await;
    Ok(())
}

async fn reconcile(document: Arc<Document>, context: Arc<Context>) -> Result<Action, finalizer::Error<kube::Error>> {
    let documents: Api<Document> = Api::default_namespaced(context.client.clone());
    finalizer(&documents, FINALIZER, document, |event| async {
        match event {
            finalizer::Event::Apply(document) => publish(&document, &documents, &context).await,
            finalizer::Event::Cleanup(document) => record(&document, "Withdrawn", &context).await,
        }
    })
    .await
}

async fn publish(document: &Document, documents: &Api<Document>, context: &Context) -> Result<Action, kube::Error> {
    let name = document.name_any();
    let params = PatchParams::apply(MANAGER).force();

    let metadata = ObjectMeta {
        name: Some(name.clone()),
        owner_references: document.controller_owner_ref(&()).map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };
    let data = Some(BTreeMap::from([("content".to_owned(), document.spec.content.clone())]));
    let config_map = ConfigMap { metadata, data, ..ConfigMap::default() };
    let config_maps: Api<ConfigMap> = Api::default_namespaced(context.client.clone());
    config_maps.patch(&name, &params, &Patch::Apply(config_map)).await?;

    let status = json!({
        "apiVersion": "programs.trireme.test/v1",
        "kind": "Document",
        "status": {"observedGeneration": document.metadata.generation},
    });
    documents.patch_status(&name, &params, &Patch::Apply(status)).await?;

    // The recorder turns repetitions into a series, by patching the first Event.
    record(document, "Published", context).await
}

async fn record(document: &Document, reason: &str, context: &Context) -> Result<Action, kube::Error> {
    let event = Event {
        type_: EventType::Normal,
        reason: reason.to_owned(),
        note: None,
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    context.recorder.publish(&event, &document.object_ref(&())).await?;
    Ok(Action::await_change())
}
