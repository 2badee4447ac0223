//! The table of a pool. Its unique column stops two leaders from allocating the same address.

use std::net::IpAddr;

use sqlx::AnyPool;
use trireme_database::Migration;

use super::plan::Allocations;

/// The name and the statements of one family's table.
pub(super) struct Schema {
    pub(super) name: &'static str,
    pub(super) migrations: &'static [Migration],
    select: &'static str,
    upsert: &'static str,
    delete: &'static str,
}

macro_rules! schema {
    ($name:literal) => {{
        const CREATE: &str =
            concat!("CREATE TABLE ", $name, " (service_uid TEXT PRIMARY KEY, address TEXT NOT NULL UNIQUE)");
        Schema {
            name: $name,
            migrations: &[Migration { version: 1, description: "addresses", sqlite: CREATE, postgres: CREATE }],
            select: concat!("SELECT service_uid, address FROM ", $name),
            upsert: concat!(
                "INSERT INTO ",
                $name,
                " (service_uid, address) VALUES ($1, $2) ON CONFLICT (service_uid) DO UPDATE SET address = excluded.address"
            ),
            delete: concat!("DELETE FROM ", $name, " WHERE service_uid = $1"),
        }
    }};
}

pub(super) const IPV4: Schema = schema!("cloud_addresses");
pub(super) const IPV6: Schema = schema!("cloud_addresses_ipv6");

impl Schema {
    pub(super) async fn load(&self, db: &AnyPool) -> sqlx::Result<Allocations> {
        let rows: Vec<(String, String)> = sqlx::query_as(self.select).fetch_all(db).await?;
        let parse = |(uid, address): (String, String)| match address.parse() {
            Ok(address) => Ok((uid, address)),
            Err(error) => Err(sqlx::Error::Decode(format!("address {address:?} of Service {uid}: {error}").into())),
        };
        rows.into_iter().map(parse).collect()
    }

    /// Replaces the Service's previous address. Fails if another Service has this one.
    pub(super) async fn insert(&self, db: &AnyPool, uid: &str, address: IpAddr) -> sqlx::Result<()> {
        sqlx::query(self.upsert).bind(uid).bind(address.to_string()).execute(db).await.map(drop)
    }

    pub(super) async fn delete(&self, db: &AnyPool, uid: &str) -> sqlx::Result<()> {
        sqlx::query(self.delete).bind(uid).execute(db).await.map(drop)
    }
}
