//! How long the keys of a moved shard wait when their new worker has a backlog of its own.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use k8s_openapi::api::apps::v1::ReplicaSet;
use kube::{Api, Client, api::ListParams};
use trireme_machinery::shard::Range;
use trireme_testkit::poll;

use super::{DelayRelay, Options, TIMEOUT, WorkerPool, create_while_paused, pool, start_cluster};

/// The number of Deployments, half of which are each worker's backlog.
const DEPLOYMENTS: usize = 500;
/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shuts down one of two busy workers. Returns the time from its exit until a ReplicaSet is created in one of its
/// shards.
pub(super) async fn measure(options: &Options) -> anyhow::Result<Duration> {
    let (cluster, client, template) = start_cluster(DEPLOYMENTS).await?;
    let delay = DelayRelay::start(cluster.port("resources")?, Duration::from_millis(options.delay))?;
    let mut pool = WorkerPool::start(&template, &client, delay.port, 2).await?;
    create_while_paused(&client, &delay, DEPLOYMENTS, DEPLOYMENTS).await?;
    let before = pool::shard_holders(&client).await?;
    delay.resume();
    poll::until_some("the first ReplicaSets", TIMEOUT, || async {
        reconciled_namespaces(&client).await.ok().filter(|set| set.len() >= 20)
    })
    .await?;

    pool.stop_one()?;
    let started = Instant::now();
    let done = reconciled_namespaces(&client).await?;
    let continued = || async {
        let (current, after) = (reconciled_namespaces(&client).await.ok()?, pool::shard_holders(&client).await.ok()?);
        let shards = u32::try_from(before.len()).ok()?;
        let moved = before.iter().filter(|(shard, holder)| after.get(*shard) != Some(*holder));
        let moved: Vec<Range> = moved.filter_map(|(shard, _)| Range::for_shard(*shard, shards)).collect();
        current.difference(&done).any(|namespace| moved.iter().any(|range| range.contains_key(namespace))).then_some(())
    };
    poll::until_some("a ReplicaSet in a moved shard", TIMEOUT, continued).await?;
    Ok(started.elapsed())
}

/// The namespaces whose Deployment has a ReplicaSet.
async fn reconciled_namespaces(client: &Client) -> anyhow::Result<BTreeSet<String>> {
    tokio::time::sleep(POLL_INTERVAL).await;
    let sets = Api::<ReplicaSet>::all(client.clone()).list_metadata(&ListParams::default()).await?;
    Ok(sets.items.into_iter().filter_map(|set| set.metadata.namespace).collect())
}
