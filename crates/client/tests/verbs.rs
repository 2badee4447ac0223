//! The API verbs and their errors.

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use tokio::time::timeout;
use trireme_client::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use trireme_testkit::poll::TIMEOUT;

use crate::{Fixture, over_both_transports};

over_both_transports!(
    creates_updates_patches_lists_and_deletes,
    errors_are_statuses,
    dynamic_objects_keep_unknown_fields,
    service_accounts_use_requested_tokens,
    a_service_account_repeats_a_request_once_if_its_token_is_rejected,
    a_lost_response_creates_no_duplicate,
    a_persistently_failing_create_returns_its_error,
);

fn config_map(name: &str) -> ConfigMap {
    serde_json::from_value(json!({"metadata": {"name": name}, "data": {"text": "a"}})).unwrap()
}

async fn creates_updates_patches_lists_and_deletes(fixture: Fixture) {
    let maps = fixture.client.namespaced::<ConfigMap>("default");
    let params = PostParams::default();
    let mut created = maps.create(&params, &config_map("one")).await.unwrap();
    assert_eq!(created.metadata.resource_version.as_deref(), Some("1"));
    created.data = Some([("text".to_owned(), "b".to_owned())].into());
    let updated = maps.update(&params, &created).await.unwrap();
    assert_eq!(updated.data.unwrap()["text"], "b");
    let patch = Patch::Merge(json!({"data": {"more": "c"}}));
    let patched = maps.patch("one", &PatchParams::default(), &patch).await.unwrap();
    assert_eq!(patched.data.unwrap().len(), 2);
    let list = fixture.client.api::<ConfigMap>().list(&ListParams::default()).await.unwrap();
    assert_eq!((list.items.len(), list.revision), (1, 3));
    let uid = patched.metadata.uid.unwrap();
    assert!(maps.delete("one", &DeleteParams::uid("other")).await.unwrap_err().is_conflict());
    maps.delete("one", &DeleteParams::uid(uid)).await.unwrap();
    assert!(maps.get_opt("one").await.unwrap().is_none());
}

async fn errors_are_statuses(fixture: Fixture) {
    let maps = fixture.client.namespaced::<ConfigMap>("default");
    let params = PostParams::default();
    let error = maps.get("none").await.unwrap_err();
    assert!(error.is_not_found());
    assert_eq!(error.to_string(), "configmaps \"none\" not found");
    let created = maps.create(&params, &config_map("one")).await.unwrap();
    assert!(maps.create(&params, &config_map("one")).await.unwrap_err().is_already_exists());
    maps.update(&params, &created).await.unwrap();
    assert!(maps.update(&params, &created).await.unwrap_err().is_conflict());
    fixture.fake.lose_responses(1);
    assert!(maps.create(&params, &config_map("two")).await.unwrap_err().is_outcome_unknown());
    assert!(maps.get("two").await.is_ok());
}

async fn dynamic_objects_keep_unknown_fields(fixture: Fixture) {
    let resource = trireme_client::ApiResource::of::<ConfigMap>();
    let objects = fixture.client.dynamic(&resource, "default");
    let object = serde_json::from_value(json!({"metadata": {"name": "any"}, "unknown": {"to": "us"}})).unwrap();
    let created = objects.create(&PostParams::default(), &object).await.unwrap();
    assert_eq!(created.value()["unknown"]["to"], "us");
    assert_eq!(created.value()["kind"], "ConfigMap");
}

async fn service_accounts_use_requested_tokens(fixture: Fixture) {
    let accounts = fixture.client.service_accounts().unwrap();
    let account_client = accounts.client("kube-system", "web-controller");
    let maps = account_client.namespaced::<ConfigMap>("default");
    // The account is created, and a token is requested and used.
    maps.create(&PostParams::default(), &config_map("one")).await.unwrap();
    assert_eq!(fixture.fake.authorization(), "Bearer token-of-web-controller");
    assert_eq!(fixture.fake.list("serviceaccounts", "kube-system").0.len(), 1);
    fixture.client.namespaced::<ConfigMap>("default").get("one").await.unwrap();
    assert_eq!(fixture.fake.authorization(), "");
}

async fn a_service_account_repeats_a_request_once_if_its_token_is_rejected(fixture: Fixture) {
    let accounts = fixture.client.service_accounts().unwrap();
    let maps = accounts.client("kube-system", "web-controller").namespaced::<ConfigMap>("default");

    fixture.fake.reject_tokens(1);
    maps.create(&PostParams::default(), &config_map("one")).await.unwrap();
    fixture.fake.reject_tokens(1);
    maps.get("one").await.unwrap();

    fixture.fake.reject_tokens(2);
    assert_eq!(maps.get("one").await.unwrap_err().code(), Some(401));
}

async fn a_lost_response_creates_no_duplicate(fixture: Fixture) {
    let maps = fixture.client.namespaced::<ConfigMap>("default");
    fixture.fake.lose_responses(1);
    let created = maps.create_with_retry(&config_map("chosen-x7k2p")).await.unwrap();
    assert_eq!(created.metadata.name.as_deref(), Some("chosen-x7k2p"));
    assert_eq!(fixture.fake.list("configmaps", "").0.len(), 1);
}

async fn a_persistently_failing_create_returns_its_error(fixture: Fixture) {
    let maps = fixture.client.namespaced::<ConfigMap>("default");
    fixture.fake.fail_writes("chosen-");
    let created = timeout(TIMEOUT, maps.create_with_retry(&config_map("chosen-x7k2p"))).await.unwrap();
    assert_eq!(created.unwrap_err().code(), Some(500));
}
