//! Undecodable objects do not block an informer.

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use tokio::time::timeout;
use trireme_client::{Change, Informer};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::fake::{ApiRequest, FakeServer};
use crate::{Fixture, over_both_transports};

over_both_transports!(list_skips_undecodable_objects, watch_skips_undecodable_objects);

/// Writes a ConfigMap whose `data` is not a map.
fn write_invalid(fake: &FakeServer, verb: &str, name: &str) {
    let request = ApiRequest {
        verb: verb.into(),
        resource: "configmaps".into(),
        namespace: "default".into(),
        name: name.into(),
        body: json!({"metadata": {"name": name, "namespace": "default"}, "data": 7}),
        ..ApiRequest::default()
    };
    fake.handle(request).unwrap();
}

async fn list_skips_undecodable_objects(fixture: Fixture) {
    write_invalid(&fixture.fake, "create", "bad");
    fixture.fake.put("configmaps", "default", "good", "1");
    let informer = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    timeout(TIMEOUT, informer.synced()).await.unwrap();
    assert_eq!(timeout(TIMEOUT, informer.refresh()).await.unwrap(), fixture.fake.revision());
    let store = informer.store();
    assert!(store.find("default", "good").is_some() && store.len() == 1);
}

async fn watch_skips_undecodable_objects(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let informer = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let mut events = informer.subscribe();
    informer.synced().await;
    let store = informer.store();
    write_invalid(&fixture.fake, "update", "a");
    fixture.fake.put("configmaps", "default", "b", "1");
    timeout(TIMEOUT, informer.reached(fixture.fake.revision())).await.unwrap();
    // Its last decodable version stays, even after a relist.
    assert!(store.find("default", "a").is_some() && store.find("default", "b").is_some());
    fixture.fake.compact();
    fixture.fake.disconnect();
    fixture.fake.put("configmaps", "default", "c", "1");
    poll::until_true("the list after the gap", || store.find("default", "c").is_some()).await.unwrap();
    assert_eq!(store.len(), 3);
    fixture.fake.remove("configmaps", "default", "a");
    poll::until_true("its deletion", || store.find("default", "a").is_none()).await.unwrap();
    let mut received = Vec::new();
    while let Ok(event) = events.try_recv() {
        let name = event.change.object().metadata.name.clone().unwrap();
        received.push((matches!(event.change, Change::Deleted(_)), name));
    }
    let expected = [(false, "a"), (false, "b"), (false, "c"), (true, "a")];
    assert_eq!(received, expected.map(|(deleted, name)| (deleted, name.to_owned())));
}
