//! Schema migrations on PostgreSQL, where services that share a database take turns through an advisory lock.

use tokio::time::timeout;
use trireme_database::{Database, Migration};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::postgres::Postgres;

const TAKE_LOCK: &str = "SELECT 1 FROM pg_advisory_xact_lock(42)";

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_or_cancelled_migration_blocks_no_other() -> anyhow::Result<()> {
    let postgres = Postgres::start().await?;
    let open = |schema| Database::at(postgres.url().parse()?, schema);
    let migration = |postgres| [Migration { version: 1, description: "test", sqlite: "", postgres }];
    let (first, second) = (open("first")?, open("second")?);
    let (empty, blocking) = (migration("SELECT 1"), migration(TAKE_LOCK));

    assert!(first.migrate(&migration("not SQL")).await.is_err());
    timeout(TIMEOUT, second.migrate(&empty)).await??;

    // The migration is cancelled while it waits for a lock that the test holds.
    let observer = open("observer")?;
    let mut holder = observer.pool().begin().await?;
    sqlx::query(TAKE_LOCK).execute(&mut *holder).await?;
    let is_waiting = poll::until_some("the migration to wait", TIMEOUT, async || {
        sqlx::query("SELECT 1 FROM pg_locks WHERE NOT granted").fetch_optional(observer.pool()).await.unwrap()
    });
    tokio::select! {
        result = first.migrate(&blocking) => panic!("the migration did not wait: {result:?}"),
        waiting = is_waiting => drop(waiting?),
    }
    holder.rollback().await?;
    timeout(TIMEOUT, second.migrate(&empty)).await?
}
