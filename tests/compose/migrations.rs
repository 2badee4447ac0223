//! Schema migrations on PostgreSQL, where services that share a database take turns through an advisory lock.

use std::time::Duration;

use tokio::time::timeout;
use trireme_database::{Database, Migration};

use crate::postgres::Postgres;

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_or_cancelled_migration_blocks_no_other() -> anyhow::Result<()> {
    let postgres = Postgres::start().await?;
    let open = |schema| Database::at(postgres.url().parse()?, schema);
    let migration = |postgres| [Migration { version: 1, description: "test", sqlite: "", postgres }];
    let (first, second) = (open("first")?, open("second")?);
    let (empty, deadline) = (migration("SELECT 1"), Duration::from_secs(60));

    assert!(first.migrate(&migration("not SQL")).await.is_err());
    timeout(deadline, second.migrate(&empty)).await??;
    assert!(timeout(Duration::from_secs(2), first.migrate(&migration("SELECT pg_sleep(3)"))).await.is_err());
    timeout(deadline, second.migrate(&empty)).await?
}
