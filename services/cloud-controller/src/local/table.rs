//! A table in a database that may be unavailable, or come back empty.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use sqlx::AnyPool;
use trireme_database::{Database, DatabaseArgs, Migration};

/// A hung server keeps its connections open, so statements need their own timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Table {
    database: Database,
    migrations: &'static [Migration],
    is_migrated: Arc<AtomicBool>,
}

impl Table {
    /// Does not connect yet.
    pub(super) fn open(
        args: &DatabaseArgs,
        name: &'static str,
        migrations: &'static [Migration],
    ) -> anyhow::Result<Self> {
        Ok(Self { database: Database::open(args, name)?, migrations, is_migrated: Arc::default() })
    }

    /// Runs statements. The migrations run before the first call, and again after every failure.
    pub(super) async fn run<T>(&self, statements: impl AsyncFnOnce(&AnyPool) -> sqlx::Result<T>) -> anyhow::Result<T> {
        let attempt = async {
            if !self.is_migrated.load(Ordering::Relaxed) {
                self.database.migrate(self.migrations).await?;
            }
            anyhow::Ok(statements(self.database.pool()).await?)
        };
        let result = tokio::time::timeout(TIMEOUT, attempt).await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("no response within {TIMEOUT:?}")));
        self.is_migrated.store(result.is_ok(), Ordering::Relaxed);
        // sqlx repeats each cause in its message, so the innermost one is enough.
        result.map_err(|error| anyhow!("database error: {}", error.root_cause()))
    }
}
