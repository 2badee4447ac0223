//! The table `cloud_addresses`. Its unique column stops two leaders from allocating the same address.

use std::net::Ipv4Addr;

use sqlx::AnyPool;
use trireme_database::Migration;

use super::plan::Allocations;

const CREATE: &str = "CREATE TABLE cloud_addresses (service_uid TEXT PRIMARY KEY, address TEXT NOT NULL UNIQUE)";

pub(super) const MIGRATIONS: &[Migration] =
    &[Migration { version: 1, description: "addresses", sqlite: CREATE, postgres: CREATE }];

pub(super) async fn load(db: &AnyPool) -> sqlx::Result<Allocations> {
    let rows: Vec<(String, String)> =
        sqlx::query_as("SELECT service_uid, address FROM cloud_addresses").fetch_all(db).await?;
    let parse = |(uid, address): (String, String)| match address.parse() {
        Ok(address) => Ok((uid, address)),
        Err(error) => Err(sqlx::Error::Decode(format!("address {address:?} of Service {uid}: {error}").into())),
    };
    rows.into_iter().map(parse).collect()
}

/// Replaces the Service's previous address. Fails if another Service has this one.
pub(super) async fn insert(db: &AnyPool, uid: &str, address: Ipv4Addr) -> sqlx::Result<()> {
    let statement = "INSERT INTO cloud_addresses (service_uid, address) VALUES ($1, $2) \
                     ON CONFLICT (service_uid) DO UPDATE SET address = excluded.address";
    sqlx::query(statement).bind(uid).bind(address.to_string()).execute(db).await.map(drop)
}

pub(super) async fn delete(db: &AnyPool, uid: &str) -> sqlx::Result<()> {
    sqlx::query("DELETE FROM cloud_addresses WHERE service_uid = $1").bind(uid).execute(db).await.map(drop)
}
