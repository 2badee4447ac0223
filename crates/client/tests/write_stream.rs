//! The stream of writes, and the unary calls that remain.

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use trireme_client::context::untraced;
use trireme_client::{Error, PostParams};
use trireme_testkit::poll;

use crate::{Fixture, Transport};

async fn create(fixture: &Fixture, number: usize, size: usize) -> Result<(), Error> {
    let map = json!({"metadata": {"name": number.to_string()}, "data": {"text": "x".repeat(size)}});
    let map: ConfigMap = serde_json::from_value(map).unwrap();
    let created = fixture.client.namespaced("default").create(&PostParams::default(), &map).await?;
    assert_eq!(created.metadata.name, map.metadata.name);
    Ok(())
}

async fn wait_for_messages(fixture: &Fixture, count: usize) {
    poll::until_true("the messages arrive", || fixture.fake.streamed.borrow().len() == count).await.unwrap();
}

#[tokio::test]
async fn no_write_waits_for_another() {
    let fixture = Fixture::new(Transport::Grpc).await;
    fixture.fake.writes_blocked.send_replace(true);
    let others = async {
        wait_for_messages(&fixture, 300).await;
        untraced(create(&fixture, 300, 1)).await?;
        create(&fixture, 301, 100_000).await?;
        Ok(fixture.fake.writes_blocked.send_replace(false))
    };
    tokio::try_join!(try_join_all((0..300).map(|number| create(&fixture, number, 1))), others).unwrap();
    assert_eq!(fixture.fake.writes(), 302);
}

#[tokio::test]
async fn a_dropped_write_is_cancelled() {
    let fixture = Fixture::new(Transport::Grpc).await;
    fixture.fake.writes_blocked.send_replace(true);
    tokio::select! {
        result = create(&fixture, 0, 1) => panic!("{result:?}"),
        () = wait_for_messages(&fixture, 1) => {}
    }
    wait_for_messages(&fixture, 2).await;
    assert_eq!(*fixture.fake.streamed.borrow(), [true, false]);
}

#[tokio::test]
async fn the_end_of_a_stream_leaves_the_outcome_unknown() {
    let fixture = Fixture::new(Transport::Grpc).await;
    fixture.fake.writes_blocked.send_replace(true);
    let disconnect = async {
        wait_for_messages(&fixture, 1).await;
        fixture.fake.disconnect();
    };
    assert!(tokio::join!(create(&fixture, 0, 1), disconnect).0.unwrap_err().has_no_response());
    fixture.fake.writes_blocked.send_replace(false);
    create(&fixture, 1, 1).await.unwrap();
}
