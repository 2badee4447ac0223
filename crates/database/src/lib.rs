//! Opens and migrates a service's SQL database.
//!
//! The same statements run on SQLite and PostgreSQL through sqlx's `Any` driver, with `$1` placeholders. Only the
//! schema is written once per dialect. Several services can share a database: each has its own table of applied
//! migrations.

mod location;
mod pooler;

use std::time::Duration;

use anyhow::Context as _;
use sqlx::any::{AnyConnectOptions, AnyPoolOptions};
use sqlx::migrate::{self, MigrateError, MigrationType, Migrator};
use sqlx::{AnyPool, ConnectOptions as _, Executor as _, SqlSafeStr as _};

pub use location::{DatabaseArgs, Dialect, Location};

const MAX_CONNECTIONS: u32 = 4;
/// How long a statement waits for a connection while the database is unavailable.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// Incremental vacuum lets a service return deleted rows' space; it only takes effect before the first table is
/// created. Write-ahead logging lets queries run concurrently with the writer. An insert of many rows has a journal of
/// its own, which would otherwise go to a temporary file.
const SQLITE_SETUP: &str = "PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = WAL; PRAGMA temp_store = MEMORY";

/// One step of a schema. Never edit a released migration: its checksum is stored.
#[derive(Debug, Clone, Copy)]
pub struct Migration {
    /// The position in the sequence, from 1.
    pub version: i64,
    /// A short description for the table of applied migrations.
    pub description: &'static str,
    /// The statements for SQLite.
    pub sqlite: &'static str,
    /// The statements for PostgreSQL.
    pub postgres: &'static str,
}

/// A connection pool. Clones share it.
#[derive(Clone)]
pub struct Database {
    pool: AnyPool,
    location: Location,
    schema: &'static str,
}

impl Database {
    /// Prepares a pool without connecting, so that a service can start before its database. `schema` names the
    /// service's table of applied migrations, `<schema>_migrations`. Must be called in a Tokio runtime.
    ///
    /// # Errors
    /// The flags are missing or invalid, or the SQLite file cannot be created.
    pub fn open(args: &DatabaseArgs, schema: &'static str) -> anyhow::Result<Self> {
        Self::at(args.location()?, schema)
    }

    /// Like [`Self::open`], for a location that does not come from flags.
    ///
    /// # Errors
    /// The SQLite file cannot be created.
    pub fn at(location: Location, schema: &'static str) -> anyhow::Result<Self> {
        sqlx::any::install_default_drivers();
        location.create_file()?;
        let options = AnyConnectOptions::from_url(location.url())?.disable_statement_logging();
        let mut pool = AnyPoolOptions::new().max_connections(MAX_CONNECTIONS).acquire_timeout(ACQUIRE_TIMEOUT);
        if location.dialect() == Dialect::Sqlite {
            pool = pool.after_connect(|connection, _| {
                Box::pin(async move { connection.execute(SQLITE_SETUP).await.map(drop) })
            });
        }
        Ok(Self { pool: pool.connect_lazy_with(options), location, schema })
    }

    /// The pool, to run statements on.
    #[must_use]
    pub fn pool(&self) -> &AnyPool {
        &self.pool
    }

    /// Which database this is.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        self.location.dialect()
    }

    /// Applies the migrations that are missing, each in a transaction.
    ///
    /// # Errors
    /// The database is unavailable or behind an incompatible pooler, a statement fails, or a later release has already
    /// migrated the database.
    pub async fn migrate(&self, migrations: &[Migration]) -> anyhow::Result<()> {
        self.migrate_part(self.schema, migrations).await
    }

    /// Like [`Self::migrate`], for tables with a version of their own. A release that lacks them ignores them.
    ///
    /// # Errors
    /// As for [`Self::migrate`].
    pub async fn migrate_part(&self, part: &str, migrations: &[Migration]) -> anyhow::Result<()> {
        let context = || format!("failed to migrate the database {}", self.location);
        let mut pool = self.pool.clone();
        if self.dialect() == Dialect::Postgres {
            pooler::check(&pool).await.with_context(context)?;
            // A migration that fails or is cancelled keeps its session's advisory lock. If its connection were reused,
            // every later migration would wait for that lock forever.
            let options = pool.options().clone().after_release(|_, _| Box::pin(async { Ok(false) }));
            pool = options.connect_lazy_with(AnyConnectOptions::clone(&pool.connect_options()));
        }
        let steps = migrations.iter().map(|migration| {
            let sql = match self.dialect() {
                Dialect::Sqlite => migration.sqlite,
                Dialect::Postgres => migration.postgres,
            };
            let description = migration.description.into();
            migrate::Migration::new(migration.version, description, MigrationType::Simple, sql.into_sql_str(), false)
        });
        let mut migrator = Migrator::with_migrations(steps.collect());
        migrator.dangerous_set_table_name(format!("{part}_migrations"));
        let result = match migrator.run(&pool).await {
            Err(MigrateError::VersionMissing(version)) => {
                Err(anyhow::anyhow!("it has schema version {version}, which a later release of Trireme wrote"))
            }
            result => result.map_err(anyhow::Error::from),
        };
        result.with_context(context)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const fn migration(version: i64, sqlite: &'static str) -> Migration {
        Migration { version, description: "test", sqlite, postgres: "" }
    }
    const MIGRATIONS: [Migration; 2] =
        [migration(1, "CREATE TABLE a (n BIGINT)"), migration(2, "INSERT INTO a VALUES (7)")];

    #[tokio::test]
    async fn migrations_run_once_and_a_newer_schema_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("odd ?#% name/a.db");
        let database = Database::at(Location::sqlite(&file).unwrap(), "first").unwrap();
        database.migrate(&MIGRATIONS).await.unwrap();
        database.migrate(&MIGRATIONS).await.unwrap();
        let rows: Vec<i64> = sqlx::query_scalar("SELECT n FROM a").fetch_all(database.pool()).await.unwrap();
        assert_eq!(rows, [7]);
        let metadata = std::fs::metadata(&file).unwrap();
        assert!(metadata.len() > 0);
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);

        let error = database.migrate(&MIGRATIONS[..1]).await.unwrap_err();
        assert!(format!("{error:#}").contains("schema version 2"), "{error:#}");

        let other = Database::at(Location::sqlite(&file).unwrap(), "second").unwrap();
        other.migrate(&[migration(1, "CREATE TABLE b (n BIGINT)")]).await.unwrap();
    }
}
