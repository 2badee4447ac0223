//! Detects a connection pooler, such as PgBouncer, whose settings the PostgreSQL driver cannot work with.
//!
//! The driver sends the startup parameter `extra_float_digits`, and names its prepared statements per connection.

use sqlx::{AnyPool, ConnectOptions as _, Connection as _};

/// Fails with the setting to change, before a migration takes a lock that such a pooler would never release.
pub(crate) async fn check(pool: &AnyPool) -> anyhow::Result<()> {
    prepare_in_two_sessions(pool).await.map_err(|error| {
        let remedy = error.as_database_error().and_then(|error| remedy(&error.code()?, error.message()));
        match remedy {
            Some(remedy) => anyhow::Error::from(error).context(remedy),
            None => error.into(),
        }
    })
}

/// Both sessions give their statement the same name, which conflicts if they share a server connection.
async fn prepare_in_two_sessions(pool: &AnyPool) -> sqlx::Result<()> {
    // Only the pool has a timeout for an unreachable server.
    drop(pool.acquire().await?);
    for _ in 0..2 {
        let mut connection = pool.connect_options().connect().await?;
        sqlx::query("SELECT 1").execute(&mut connection).await?;
        connection.close().await?;
    }
    Ok(())
}

fn remedy(sqlstate: &str, message: &str) -> Option<&'static str> {
    match sqlstate {
        "08P01" if message.contains("extra_float_digits") => {
            Some("the connection pooler needs ignore_startup_parameters = extra_float_digits")
        }
        // A prepared statement exists already, or does not exist.
        "42P05" | "26000" => Some("transaction pooling is not supported; set pool_mode = session, or connect directly"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The errors are those of PgBouncer 1.18 and PostgreSQL 15.
    #[test]
    fn a_poolers_errors_name_the_setting() {
        let startup = remedy("08P01", "unsupported startup parameter: extra_float_digits");
        assert!(startup.unwrap().contains("ignore_startup_parameters"));
        assert!(remedy("42P05", "prepared statement \"sqlx_s_1\" already exists").unwrap().contains("pool_mode"));
        assert_eq!(remedy("08P01", "no such user"), None);
    }
}
