//! The latency of a history query through the API server, at two sizes of the database.
//!
//! The rows are inserted with SQL, since a million API writes would take minutes. An object's rows are spread over the
//! table.

use std::ops::Range;
use std::time::Instant;

use anyhow::ensure;
use kube::Client;
use trireme_database::{Database, Location};
use trireme_testkit::Cluster;

use super::{history, median};

/// The number of changes per object.
const VERSIONS: i64 = 20;
const QUERIES: i64 = 300;
/// Rows per transaction, so that the recorder's own writes do not time out.
const CHUNK: usize = 20_000;

/// Inserts rows $1 to $2 - 1, spread over $3 objects numbered from $4. `seq` is negative, so it cannot collide with the
/// recorder's.
const INSERT: &str = "\
    WITH RECURSIVE numbers(n) AS (SELECT $1 UNION ALL SELECT n + 1 FROM numbers WHERE n + 1 < $2) \
    INSERT INTO recorder_changes \
        (seq, time_us, revision, username, impersonator, traceparent, resource, namespace, name, uid, action, status_only, object, size) \
    SELECT n - 1000000000000, unixepoch() * 1000000, n, 'ann', '', '', 'configmaps', 'default', 'object-' || ($4 + n % $3), \
        'uid', 'Updated', 0, json_object('kind', 'ConfigMap', 'data', json_object('n', '' || n, 'fill', hex(zeroblob(100)))), 0 \
    FROM numbers";

pub(super) async fn measure(rows: i64, cluster: &Cluster) -> anyhow::Result<()> {
    let database = Database::at(Location::sqlite(&cluster.state().join("data/recorder/recorder.db"))?, "recorder")?;
    let client = crate::client(cluster).await?;
    let objects = rows / VERSIONS;
    println!("| rows | history of {VERSIONS} changes, median of {QUERIES} | relative |");
    println!("|---|---|---|");
    let mut first = None;
    for added in [0..objects / 10, objects / 10..objects] {
        insert(&database, &added).await?;
        let latency = latency(&client, added.end).await?;
        let relative = latency / *first.get_or_insert(latency);
        println!("| {} | {:.2} ms | {relative:.2} |", added.end * VERSIONS, latency * 1e3);
    }
    Ok(())
}

async fn insert(database: &Database, objects: &Range<i64>) -> anyhow::Result<()> {
    let rows = objects.start * VERSIONS..objects.end * VERSIONS;
    for start in rows.clone().step_by(CHUNK) {
        let query = sqlx::query(INSERT).bind(start).bind(rows.end.min(start + CHUNK as i64));
        query.bind(objects.end - objects.start).bind(objects.start).execute(database.pool()).await?;
    }
    Ok(())
}

/// The median over objects from the whole table, in seconds.
async fn latency(client: &Client, objects: i64) -> anyhow::Result<f64> {
    let mut latencies = Vec::new();
    for query in 0..QUERIES {
        let start = Instant::now();
        let history = history(client, &format!("object-{}", query * objects / QUERIES)).await?;
        latencies.push(start.elapsed().as_secs_f64());
        ensure!(history["changes"].as_array().map(Vec::len) == Some(VERSIONS as usize), "history is incomplete");
    }
    Ok(median(latencies))
}
