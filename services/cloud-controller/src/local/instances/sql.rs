//! The table `cloud_instances`: the instances that are running or stopped.

use sqlx::AnyPool;
use trireme_database::Migration;

use super::presence::State;

const CREATE: &str = "CREATE TABLE cloud_instances (name TEXT PRIMARY KEY, address TEXT NOT NULL, zone TEXT NOT NULL)";

pub(super) const MIGRATIONS: &[Migration] =
    &[Migration { version: 1, description: "instances", sqlite: CREATE, postgres: CREATE }];

const UPSERT: &str = "INSERT INTO cloud_instances (name, address, zone) VALUES ($1, $2, $3) \
                      ON CONFLICT (name) DO UPDATE SET address = excluded.address, zone = excluded.zone";

/// Writes what has changed. Returns the names that were stored before.
pub(super) async fn save_states(db: &AnyPool, states: &[(String, State)], zone: &str) -> sqlx::Result<Vec<String>> {
    let rows: Vec<(String, String, String)> =
        sqlx::query_as("SELECT name, address, zone FROM cloud_instances").fetch_all(db).await?;
    for (name, state) in states {
        match state {
            State::Running(entry) => {
                let row = (name.clone(), entry.address.to_string(), zone.to_owned());
                if !rows.contains(&row) {
                    sqlx::query(UPSERT).bind(row.0).bind(row.1).bind(row.2).execute(db).await?;
                }
            }
            State::Removed if rows.iter().any(|(stored, ..)| stored == name) => {
                sqlx::query("DELETE FROM cloud_instances WHERE name = $1").bind(name.as_str()).execute(db).await?;
            }
            State::Removed | State::Stopped => {}
        }
    }
    Ok(rows.into_iter().map(|(name, ..)| name).collect())
}
